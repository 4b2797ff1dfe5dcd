//! On Redis, workers hold their messages by leases, which workers of the other version respect and take over.

use anyhow::{Result, ensure};
use celeriac_testkit::Process;

use super::mixed::{DEADLINE, MixedCluster};
use crate::launcher::stop;

/// Seconds that a task runs: longer than a lease lasts that nobody renews.
const LONG: &str = "[15]";
const OPTIONS: [&str; 3] = ["--concurrency", "2", "task_acks_late=true"];

/// What a killed worker held runs on one of the other version. What a live one holds stays there, however long it takes.
pub fn leases(cluster: &MixedCluster<'_>) -> Result<()> {
    let killed = cluster.worker(1, &OPTIONS);
    let id = held_by(&killed, cluster)?;
    let holder = cluster.worker(2, &OPTIONS);
    killed.kill();
    cluster.run(&["result", &id])?;
    // The result is stored before this is logged.
    holder.wait_for_line(&format!("[{id}] succeeded"), DEADLINE);

    let id = held_by(&holder, cluster)?;
    let other = cluster.worker(1, &OPTIONS);
    cluster.run(&["result", &id])?;
    ensure!(!other.log().contains(&id), "a worker took the task of a live one:\n{}", other.log());
    stop(&other)?;
    stop(&holder)
}

/// Sends a long task while there is one worker, and waits until that worker has it.
fn held_by(worker: &Process, cluster: &MixedCluster<'_>) -> Result<String> {
    let id = cluster.run(&["call", "tasks.sleep", "--args", LONG])?.trim().to_owned();
    worker.wait_for_line(&format!("[{id}] received"), DEADLINE);
    Ok(id)
}
