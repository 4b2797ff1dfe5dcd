//! Pauses, resumes and purges queues.
//!
//! Celery has no paused queues. The monitor has their workers stop consuming them, and remembers which these were.

use celeriac::control::Reply;
use celeriac_protocol::{Map, Value};
use celeriac_worker::wall::now;

use super::scope::{check_queue, consumers, own_workers};
use crate::error::Error;
use crate::history::timeline;
use crate::limits::removal::{Fate, Filter, Removal};
use crate::monitor::Monitor;
use crate::text::counted;

pub(super) async fn pause(monitor: &Monitor, queue: &str) -> Result<String, Error> {
    let _alone = monitor.pausing.lock().await;
    // What the monitor knows of a worker's queues may be old.
    monitor.inspect(&[], "active_queues").await?;
    check_queue(monitor, queue)?;
    remember(monitor, queue, Vec::new()).await?;
    let (stopped, asked) = stop_consuming(monitor, queue).await?;
    if stopped < asked {
        let silent = counted(asked - stopped, "worker");
        return Err(Error::Refused(format!("{silent} did not answer, and may still consume {queue}")));
    }
    Ok(format!(
        "Paused {queue} on {}. Tasks that were already received will still run.",
        counted(stopped, "worker")
    ))
}

/// Has workers that have started during a pause take part in it.
pub async fn enforce_pauses(monitor: &Monitor) -> Result<(), Error> {
    let _alone = monitor.pausing.lock().await;
    let paused: Vec<_> = monitor.live().paused.keys().cloned().collect();
    for queue in &paused {
        stop_consuming(monitor, queue).await?;
    }
    Ok(())
}

/// Has the known consumers of a paused queue stop. Returns how many have, and how many there were.
async fn stop_consuming(monitor: &Monitor, queue: &str) -> Result<(u64, u64), Error> {
    let consumers = own_workers(monitor, consumers(monitor, queue)).await?;
    if consumers.is_empty() {
        return Ok((0, 0));
    }
    // First, so that a monitor that is killed now can still resume them.
    remember(monitor, queue, consumers.clone()).await?;
    Ok((tell(monitor, &consumers, "cancel_consumer", queue).await?, consumers.len() as u64))
}

pub(super) async fn resume(monitor: &Monitor, queue: &str) -> Result<String, Error> {
    let _alone = monitor.pausing.lock().await;
    let workers = monitor
        .live()
        .paused
        .remove(queue)
        .ok_or_else(|| Error::Refused(format!("{queue} is not paused")))?;
    let is_online =
        |name: &&String| monitor.live().cluster.workers.get(*name).is_some_and(|worker| worker.is_online());
    let (all, online) =
        (Vec::from_iter(workers.iter().cloned()), workers.iter().filter(is_online).count() as u64);
    let resumed = if all.is_empty() { Ok(0) } else { tell(monitor, &all, "add_consumer", queue).await };
    let resumed = resumed.inspect_err(|_| drop(monitor.live().paused.insert(queue.to_owned(), workers)))?;
    let name = queue.to_owned();
    monitor.history.write(move |writer| timeline::resume(&writer.db, &name)).await?;
    if resumed < online {
        let silent = counted(online - resumed, "worker");
        return Err(Error::Refused(format!("{silent} did not answer, and may not consume {queue} yet")));
    }
    // `celery/worker/consumer/consumer.py`: `add_task_queue` does not undo all of `cancel_task_queue`.
    let has_celerys =
        monitor.live().cluster.online().any(|(name, worker)| !worker.is_celeriac() && all.contains(name));
    let warning = if has_celerys {
        " Restart Celery's own workers soon: they drop the queue when they reconnect."
    } else {
        ""
    };
    Ok(format!("Resumed {queue} on {}.{warning}", counted(resumed, "worker")))
}

pub(super) async fn purge(monitor: &Monitor, queue: &str) -> Result<String, Error> {
    check_queue(monitor, queue)?;
    let publisher = monitor.client.producer().publisher();
    let connection = publisher.connection().await?;
    let purged = celeriac::cli::parts::purge(&*connection, [queue]).await;
    publisher.notice(&connection, &purged).await;
    let mut purged = purged?;
    if let Some(store) = &monitor.client.limits {
        let filter = Filter { queue: vec![queue.to_owned()], ..Filter::default() };
        let mut removal = Removal::new(&monitor.client, store, &filter, Fate::Delete);
        removal.run(|| false).await?;
        purged += removal.removed;
    }
    monitor.live().queues.sample(queue, Some(0), now());
    Ok(format!("Deleted {} from {queue}.", counted(purged, "message")))
}

async fn remember(monitor: &Monitor, queue: &str, workers: Vec<String>) -> Result<(), Error> {
    let (name, stored) = (queue.to_owned(), workers.clone());
    monitor.history.write(move |writer| timeline::pause(&writer.db, &name, &stored)).await?;
    monitor.live().paused.entry(queue.to_owned()).or_default().extend(workers);
    Ok(())
}

/// Sends `add_consumer` or `cancel_consumer`, and returns the number of workers that agree.
async fn tell(monitor: &Monitor, workers: &[String], command: &str, queue: &str) -> Result<u64, Error> {
    let replies = monitor.ask(workers, command, Map::from_iter([("queue", Value::from(queue))])).await?;
    let agrees = |reply: &Reply| reply.value.as_map().is_some_and(|answer| answer.get("ok").is_some());
    let agreed: Vec<_> = replies.into_iter().filter(agrees).collect();
    let mut live = monitor.live();
    for reply in &agreed {
        if let Some(queues) =
            live.cluster.workers.get_mut(&reply.node).and_then(|worker| worker.queues.as_mut())
        {
            queues.retain(|own| own != queue);
            queues.extend((command == "add_consumer").then(|| queue.to_owned()));
        }
    }
    Ok(agreed.len() as u64)
}
