//! Measures celeriac beside its peers, in one run: machines differ and are noisy, ratios hold.

mod beat;
mod chatter;
mod cloud;
mod countdown;
pub mod cpu;
mod earlier;
mod events;
mod fill;
mod green;
mod growth;
mod hosted;
mod library;
mod monitor;
mod options;
mod programs;
mod redis;
mod sender;
mod sqlite;
mod startup;
mod state;
pub mod table;
mod throughput;
mod workloads;

use anyhow::{Result, bail};

use self::options::Options;
pub use self::options::USAGE;

/// Runs the benchmark that the arguments name and prints its table.
///
/// # Errors
/// When a program does not build or does no work.
pub fn bench(args: &[&str]) -> Result<()> {
    match args {
        ["throughput", options @ ..] => throughput::throughput(&Options::parse(options)?),
        ["events", options @ ..] => events::events(&Options::parse(options)?),
        ["countdown", options @ ..] => countdown::countdown(&countdown::Plan::parse(options)?),
        ["green", options @ ..] => green::green(&Options::parse(options)?),
        ["growth", options @ ..] => growth::growth(&Options::parse(options)?),
        ["startup", options @ ..] => startup::startup(&Options::parse(options)?),
        ["hosted", options @ ..] => hosted::hosted(&hosted::Plan::parse(options)?),
        ["workloads", options @ ..] => workloads::workloads(&Options::with_count(workloads::COUNT, options)?),
        ["beat", options @ ..] => beat::beat(&Options::with_count(beat::COUNT, options)?),
        ["monitor", options @ ..] => monitor::monitor(&Options::with_count(monitor::COUNT, options)?),
        ["library", options @ ..] => library::library(&Options::with_count(library::COUNT, options)?),
        ["earlier", options @ ..] => earlier::earlier(&earlier::Plan::parse(options)?),
        ["state", options @ ..] => state::state(&Options::parse(options)?),
        ["chatter", options @ ..] => chatter::chatter(&chatter::Plan::parse(options)?),
        ["redis", options @ ..] => redis::redis(&redis::Plan::parse(options)?),
        ["cloud", options @ ..] => cloud::cloud(&cloud::Plan::parse(options)?),
        ["sqlite", options @ ..] => sqlite::sqlite(&Options::parse(options)?),
        _ => bail!("{USAGE}"),
    }
}
