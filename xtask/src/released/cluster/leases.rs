//! On Redis, workers hold their messages by leases, which workers of the other version respect and take over.

use anyhow::{Result, ensure};
use celeriac_testkit::Process;

use super::membership::end;
use super::site::{DEADLINE, Site};

/// Seconds that a task runs: longer than a lease lasts that nobody renews.
const LONG: &str = "[15]";
const OPTIONS: [&str; 3] = ["--concurrency", "2", "task_acks_late=true"];

/// What a killed worker held runs on one of the other version. What a live one holds stays there, however long it takes.
pub fn leases(site: &Site<'_>) -> Result<()> {
    let killed = site.worker(1, &OPTIONS);
    let id = held_by(&killed, site)?;
    let holder = site.worker(2, &OPTIONS);
    killed.kill();
    site.run(&["result", &id])?;
    // The result is stored before this is logged.
    holder.wait_for_line(&format!("[{id}] succeeded"), DEADLINE);

    let id = held_by(&holder, site)?;
    let other = site.worker(1, &OPTIONS);
    site.run(&["result", &id])?;
    ensure!(!other.log().contains(&id), "a worker took the task of a live one:\n{}", other.log());
    end(&other)?;
    end(&holder)
}

/// Sends a long task while there is one worker, and waits until that worker has it.
fn held_by(worker: &Process, site: &Site<'_>) -> Result<String> {
    let id = site.run(&["call", "tasks.sleep", "--args", LONG])?.trim().to_owned();
    worker.wait_for_line(&format!("[{id}] received"), DEADLINE);
    Ok(id)
}
