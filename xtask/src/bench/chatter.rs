//! Fleets of real processes on one broker, at rest and in storms. Also what one idle
//! worker asks of Redis, and what recovery costs.

mod amqp;
mod contender;
mod fleet;
mod idle_redis;
mod log;
mod meter;
mod plan;
mod postgres;
mod profile;
mod recovery;
mod report;
mod requests;
mod rest;
mod server;
mod settle;
mod storms;
mod summary;
mod swarm;
mod wide_pool;

use std::time::Duration;

use anyhow::{Result, ensure};
use celeriac_testkit::workspace_root;

use self::plan::Plan;
use self::report::Report;
use super::options::Options;
use crate::setup::setup;

/// An idle worker's start has no more effects by then.
const SETTLE: Duration = Duration::from_secs(15);

/// Measures each part of the plan, and prints tables. The part `plot` also writes all figures, and draws them.
///
/// # Errors
/// When a program does not build, or a fleet of this build does not do what it must.
pub fn chatter(options: &Options) -> Result<()> {
    let plan = &Plan::new(options)?;
    setup()?;
    server::raise_file_limit(plan.fleets.iter().map(|fleet| fleet.size).max().unwrap_or(0))?;
    let mut report = Report::default();
    if plan.has("redis") {
        let span = Duration::from_secs(options.get("--redis-seconds")?);
        idle_redis::measure(&plan.programs.command()?, SETTLE, span)?;
    }
    if plan.has("recovery") {
        recovery::measure(&plan.programs.command()?)?;
    }
    if plan.has("requests") {
        let outcome = requests::measure(plan, &mut report);
        report.note("requests", outcome, true);
    }
    if plan.has("bytes") {
        let outcome = wide_pool::measure(plan, &mut report);
        report.note("bytes", outcome, true);
    }
    plan.fleets.iter().for_each(|fleet| fleet::play(plan, fleet, &mut report));
    report.print();
    summary::print_table(&report.rows, &plan.contenders);
    if plan.has("plot") {
        report.save(&workspace_root().join(options.get::<String>("--out")?))?;
    }
    ensure!(report.failures.is_empty(), "{}", report.failures.join("\n"));
    Ok(())
}
