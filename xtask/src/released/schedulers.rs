//! Schedulers of a released version and of this one in one election.

use std::collections::HashSet;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use celeriac_testkit::{Process, eventually};

use super::deployment::{DEADLINE, Deployment, SCHEDULERS, Server, on_each_broker};
use crate::launcher::stop;

const LEADING: &str = "beat: Leading";

/// Checks both kinds of scheduler on every broker, with either version as the first leader.
///
/// # Errors
/// When two lead at once, or a run is repeated or not sent.
pub fn check(released: &Path, current: &Path, python: &Path) -> Result<()> {
    on_each_broker(|broker| {
        for (order, [first, second]) in [("the released", [released, current]), ("this", [current, released])]
        {
            for scheduler in SCHEDULERS {
                let first = Deployment::new(broker, first, python);
                let second = Deployment { programs: second, ..first.clone() };
                let name = format!("{broker}, {order} version first, schedulers of {}", scheduler.0);
                take_turns(&first, &second, scheduler).with_context(|| name.clone())?;
                println!("{name}: ok");
            }
        }
        Ok(())
    })
}

/// The second version takes over from a killed leader, and hands back when it stops.
fn take_turns(first: &Deployment<'_>, second: &Deployment<'_>, (program, line): (&str, &str)) -> Result<()> {
    let stand_by = |site: &Deployment<'_>| -> Result<Process> {
        let instance = site.start(program, line);
        instance.wait_for_line("sends the tasks of", DEADLINE);
        wait_for_run(site);
        ensure!(!instance.log().contains(LEADING), "both versions lead:\n{}", instance.log());
        Ok(instance)
    };
    let killed = first.start(program, line);
    killed.wait_for_line(LEADING, DEADLINE);
    let stopped = stand_by(second)?;
    killed.kill();
    stopped.wait_for_line(LEADING, DEADLINE);
    let last = stand_by(first)?;
    stop(&stopped)?;
    last.wait_for_line(LEADING, DEADLINE);
    wait_for_run(second);
    stop(&last)?;

    let (ids, runs) = (first.script(&["shop", "drain"])?, runs(first)?);
    let (sent, distinct) = (ids.lines().count(), ids.lines().collect::<HashSet<_>>().len());
    // RabbitMQ may repeat the run that the kill has interrupted.
    let repeats = usize::from(matches!(*first.server, Server::RabbitMq(_)));
    ensure!(
        distinct as u64 == runs && sent <= distinct + repeats,
        "{runs} runs, {sent} tasks, {distinct} ids"
    );
    Ok(())
}

fn runs(site: &Deployment<'_>) -> Result<u64> {
    Ok(site.list("schedule")?.iter().filter_map(|entry| entry["runs"].as_u64()).sum())
}

fn wait_for_run(site: &Deployment<'_>) {
    let before = eventually(DEADLINE, "the schedule", || runs(site).ok());
    eventually(DEADLINE, "another run", || runs(site).ok().filter(|runs| *runs > before));
}
