//! The Rust library beside apalis and Celery, by the programs in `benches/library`.

mod chord;
mod compile;
mod drained;
mod package;

use anyhow::{Result, ensure};

use self::package::Broker;
use super::options::Options;
use crate::setup::setup;

/// The default of `--count`.
pub const COUNT: u32 = 30_000;

const PARTS: [&str; 4] = ["redis", "sqlite", "chord", "compile"];

/// Measures the parts that are wanted, and prints medians and ratios.
///
/// # Errors
/// When a program does not build, fails, or leaves tasks in its queue.
pub fn library(options: &Options) -> Result<()> {
    let unknown = options.only.iter().find(|name| !PARTS.contains(&name.as_str()));
    ensure!(unknown.is_none(), "{unknown:?} is not one of {}", PARTS.join(", "));
    ensure!(options.count > 0 && options.rounds > 0, "--count and --rounds must be at least 1");
    let wants = |part: &str| options.only.is_empty() || options.only.iter().any(|only| only == part);
    setup()?;
    for broker in Broker::ALL {
        if wants(broker.name()) {
            drained::drained(broker, options)?;
        }
    }
    if wants("chord") {
        chord::chord(options.rounds)?;
    }
    if wants("compile") {
        compile::compile()?;
    }
    Ok(())
}
