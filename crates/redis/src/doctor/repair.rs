//! Carries out the repairs that `celeriac redis doctor` has proposed. Each one checks its finding again first.
//!
//! An *owner* is a registered connection that sends heartbeats. To *reap* it is to requeue its messages and unregister
//! it. `queries.ask(check, repair, names)` runs a check of `doctor.lua`, and with `repair` also its remedy.

use std::time::Duration;

use celeriac_broker::Error;

use super::queries::{PAGE, Queries, number, numbers, texts};
use super::report::{Repair, Report};
use crate::leases::{leases_of, requeue};
use crate::owner::reaper::reap_owner;
use crate::owner::shared_queues::empty_handover;

/// Every living owner sends a heartbeat within this time.
const HEARTBEAT: Duration = Duration::from_millis(3500);

/// Returns one line for each repair.
pub(super) async fn repair_all(queries: &Queries, report: &Report) -> Result<Vec<String>, Error> {
    let repairs = || report.findings.iter().filter_map(|finding| finding.remedy.as_ref());
    if repairs().any(|remedy| matches!(remedy, Repair::ReapOwner { .. })) {
        // Redis or this machine may have paused, so every owner gets another chance to send a heartbeat.
        tokio::time::sleep(HEARTBEAT).await;
    }
    let mut done = Vec::new();
    for repair in repairs() {
        done.extend(carry_out(queries, repair).await?);
    }
    Ok(done)
}

/// Returns what was done; `None` when there was nothing to do any more.
async fn carry_out(queries: &Queries, repair: &Repair) -> Result<Option<String>, Error> {
    let connection = &queries.connection;
    let client = &connection.client;
    Ok(match repair {
        Repair::ReapOwner { owner, last_seen } => {
            let requeued = reap_owner(connection, owner, last_seen).await?;
            requeued.map(|count| format!("{owner}: {count} messages are back in their queues"))
        }
        // A registered owner keeps its leases. In `owners`, each name is followed by the time of its last heartbeat.
        Repair::RequeueLeases(owner)
            if queries.owners().await?.iter().step_by(2).any(|known| known == owner) =>
        {
            None
        }
        Repair::RequeueLeases(owner) => {
            let leases = leases_of(client, owner).await?;
            let count = requeue(connection, leases, /* limit */ None).await?;
            Some(format!("{owner}: {count} messages are back in their queues"))
        }
        Repair::RemoveOwner(owner) => {
            // "owned" finds out whether the owner is unregistered and still has temporary queues.
            let is_left = number(&queries.ask("owned", false, &[owner.as_str()]).await?) > 0;
            if is_left {
                client.call(&client.scripts.leave, |call| call.arg(owner)).await?;
            }
            is_left.then(|| format!("{owner}: removed its temporary queues"))
        }
        Repair::CleanQueue(queue) => {
            // The answer begins with: whether the queue's owner is gone, its living consumers, its dead consumers.
            match numbers(queries.ask("queue", true, &[queue.as_str()]).await?)[..] {
                [1, ..] => Some(format!("{queue}: deleted")),
                [_, _, dead, ..] if dead > 0 => Some(format!("{queue}: removed {dead} dead consumers")),
                _ => None,
            }
        }
        Repair::DeleteBindingsOfQueue(queue) => {
            let is_deleted = number(&queries.ask("bound", true, &[queue.as_str()]).await?) > 0;
            is_deleted.then(|| format!("{queue}: removed its bindings"))
        }
        Repair::EmptyHandover(queue) => {
            // A handover list holds a message that has left its queue, but that no worker has leased yet.
            empty_handover(connection, queue).await?.then(|| format!("{queue}: its messages are back"))
        }
        Repair::IndexLeases(tags) => {
            let mut count = 0;
            for tags in tags.chunks(PAGE) {
                // "timeless" gives a time to the leases that lack one, and returns their tags.
                count += texts(queries.ask("timeless", true, tags).await?).len();
            }
            Some(format!(
                "{count} leases now have a timestamp; the next worker that checks will requeue them"
            ))
        }
        Repair::DeleteBindings { exchange, members } => {
            let mut count = 0;
            for members in members.chunks(PAGE) {
                let names: Vec<_> = [exchange].into_iter().chain(members).collect();
                count += number(&queries.ask("bindings", true, &names).await?);
            }
            Some(format!("exchange {exchange}: removed {count} bindings"))
        }
    })
}
