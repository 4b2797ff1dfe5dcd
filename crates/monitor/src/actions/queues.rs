//! Pauses and resumes queues.
//!
//! celeriac's workers obey `pause_queue` and `resume_queue`, and the broker stores the pause for them. Any other worker
//! needs `cancel_consumer`, so the monitor remembers those workers, to send them `add_consumer` at the resume.
//! A worker that has not confirmed the resume, such as a frozen one, is told again until it does.
//! On a shared broker, `own_workers` drops the workers of other deployments, and `check_queue` refuses their queues.

use std::collections::BTreeSet;

use celeriac::control::Reply;
use celeriac_protocol::{Map, Value};
use celeriac_worker::wall::now;

use super::scope::{Scope, check_queue, consumers, own_workers};
use crate::cluster::Worker;
use crate::error::Error;
use crate::history::timeline::{self, Change};
use crate::monitor::Monitor;
use crate::text::counted;

/// The most queues that are read from a worker's answer to `pauses`.
const MAX_PAUSES: usize = 1000;
/// Seconds in which a worker that has left may return. Celery's sends `worker-offline` whenever it reconnects.
const RECONNECT: f64 = 30.0;

pub(super) async fn pause(monitor: &Monitor, queue: &str) -> Result<String, Error> {
    let _alone = monitor.pausing.lock().await;
    // What the monitor knows of a worker's queues may be old. An empty list of names asks all workers.
    monitor.inspect(&[], "active_queues").await?;
    check_queue(monitor, queue)?;
    let before = consumers(monitor, queue);
    remember(monitor, queue, own_workers(monitor, before.clone()).await?).await?;
    announce(monitor, "pause_queue", queue).await?;
    let stopped_by_broadcast = before.len().saturating_sub(consumers(monitor, queue).len()) as u64;
    let (stopped, asked) = stop_consuming(monitor, queue).await?;
    if stopped < asked {
        let silent = counted(asked - stopped, "worker");
        return Err(Error::Refused(format!("{silent} did not answer, and may still consume {queue}")));
    }
    Ok(format!(
        "Paused {queue} on {}. Tasks that were already received will still run.",
        counted(stopped_by_broadcast + stopped, "worker")
    ))
}

/// Sends a command to all workers and the broker, and learns who consumes what afterwards.
async fn announce(monitor: &Monitor, command: &str, queue: &str) -> Result<(), Error> {
    monitor.client.control().broadcast(command, Map::from_iter([("queue", Value::from(queue))])).await?;
    monitor.inspect(&[], "active_queues").await
}

/// Adopts the pauses and resumes that were made without this monitor, such as on the command line. Then it stops the
/// workers that still consume a paused queue, which are Celery's, and tells those that have missed a resume.
pub(crate) async fn follow_pauses(monitor: &Monitor) -> Result<(), Error> {
    let _alone = monitor.pausing.lock().await;
    let (mut changes, scope) = (ask_for_pauses(monitor).await?, Scope::of(monitor));
    changes.retain(|(queue, is_paused)| {
        let is_change = monitor.live().paused.contains_key(queue) != *is_paused;
        // A pause of another app's queue is ignored, while a resume always counts.
        is_change && (!is_paused || scope.owns(/* app */ None, queue))
    });
    for (queue, is_paused) in &changes {
        if *is_paused {
            remember(monitor, queue, /* workers */ Vec::new()).await?;
        } else {
            forget_pause(monitor, queue).await?;
        }
    }
    if !changes.is_empty() {
        monitor.inspect(&[], "active_queues").await?;
    }
    let paused: Vec<_> = monitor.live().paused.keys().cloned().collect();
    for queue in paused.iter().filter(|_| !monitor.options.read_only) {
        stop_consuming(monitor, queue).await?;
    }
    let resumed: Vec<_> = monitor.live().unresumed.keys().cloned().collect();
    for queue in resumed {
        consume_again(monitor, &queue).await?;
    }
    Ok(())
}

/// Returns whether each queue is paused. It asks celeriac's oldest worker, which knows most if the broker keeps no pauses.
async fn ask_for_pauses(monitor: &Monitor) -> Result<Vec<(String, bool)>, Error> {
    let oldest = {
        let live = monitor.live();
        let able =
            live.cluster.online().filter(|(_, worker)| worker.is_celeriac() && worker.queues.is_some());
        let able = able.filter(|(name, _)| !live.unresumed.values().any(|workers| workers.contains(*name)));
        able.min_by(|(_, one), (_, other)| one.since.total_cmp(&other.since)).map(|(name, _)| name.clone())
    };
    let Some(oldest) = oldest else { return Ok(Vec::new()) };
    let replies = monitor.ask(&[oldest], "pauses", Map::new()).await?;
    let pauses = replies.iter().filter_map(|reply| reply.value.as_map()).flat_map(|pauses| pauses.iter());
    let pause = |(queue, state): (&str, &Value)| match state {
        Value::Bool(is_paused) => Some((queue.to_owned(), *is_paused)),
        _ => None,
    };
    Ok(pauses.filter_map(pause).take(MAX_PAUSES).collect())
}

/// Sends `cancel_consumer` to the app's workers that consume a queue. Returns how many agreed, and how many were asked.
async fn stop_consuming(monitor: &Monitor, queue: &str) -> Result<(u64, u64), Error> {
    let consumers = own_workers(monitor, consumers(monitor, queue)).await?;
    if consumers.is_empty() {
        return Ok((0, 0));
    }
    // The workers are stored first, so that a monitor that is killed now can resume them after its restart.
    remember(monitor, queue, consumers.clone()).await?;
    Ok((tell(monitor, &consumers, "cancel_consumer", queue).await?, consumers.len() as u64))
}

pub(super) async fn resume(monitor: &Monitor, queue: &str) -> Result<String, Error> {
    let _alone = monitor.pausing.lock().await;
    if !monitor.live().paused.contains_key(queue) {
        return Err(Error::Refused(format!("{queue} is not paused")));
    }
    announce(monitor, "resume_queue", queue).await?;
    forget_pause(monitor, queue).await?;
    let told = consume_again(monitor, queue).await?;
    let mut text =
        format!("Resumed {queue} on {}.", counted(consumers(monitor, queue).len() as u64, "worker"));
    let live = monitor.live();
    if let Some(silent) = live.unresumed.get(queue) {
        let silent = counted(silent.len() as u64, "worker");
        text += &format!(" {silent} did not answer, and will be told again.");
    }
    // `celery/worker/consumer/consumer.py`: `add_task_queue` does not undo all of `cancel_task_queue`.
    if live.cluster.online().any(|(name, worker)| !worker.is_celeriac() && told.contains(name)) {
        text += " Restart Celery's own workers soon: they drop the queue when they reconnect.";
    }
    Ok(text)
}

/// Ends a pause. The workers that were stopped for it count as not resumed, until they are seen with the queue.
async fn forget_pause(monitor: &Monitor, queue: &str) -> Result<(), Error> {
    let workers = monitor.live().paused.get(queue).cloned().unwrap_or_default();
    note_unresumed(monitor, queue, workers).await
}

/// Tells the online workers that have not resumed a queue yet, and returns them.
async fn consume_again(monitor: &Monitor, queue: &str) -> Result<Vec<String>, Error> {
    forget_restarted(monitor, queue).await?;
    let lagging = monitor.live().lagging(queue);
    if !lagging.is_empty() && !monitor.options.read_only {
        // A worker of celeriac that has missed `resume_queue` would ignore `add_consumer`.
        let of_celeriac =
            |name: &&String| monitor.live().cluster.workers.get(*name).is_some_and(Worker::is_celeriac);
        let own = Vec::from_iter(lagging.iter().filter(of_celeriac).cloned());
        if !own.is_empty() {
            monitor.ask(&own, "resume_queue", Map::from_iter([("queue", Value::from(queue))])).await?;
        }
        tell(monitor, &lagging, "add_consumer", queue).await?;
    }
    let mut workers = monitor.live().unresumed.get(queue).cloned().unwrap_or_default();
    // A lost worker may be frozen, and come back.
    let has_ended = |worker: &Worker| worker.status == Change::LEFT && now() - worker.since > RECONNECT;
    let may_lag = |worker: &Worker| !has_ended(worker) && !worker.consumes(queue);
    workers.retain(|name| monitor.live().cluster.workers.get(name).is_some_and(may_lag));
    note_unresumed(monitor, queue, workers).await?;
    Ok(lagging)
}

/// A process that has taken the name of a stopped worker has its own queues, and must not get this one.
async fn forget_restarted(monitor: &Monitor, queue: &str) -> Result<(), Error> {
    let lagging = monitor.live().lagging(queue);
    if lagging.is_empty() {
        return Ok(());
    }
    monitor.inspect(&lagging, "stats").await?;
    let name = queue.to_owned();
    let mut stops = monitor.history.read(move |db| timeline::stops(db, &name)).await?;
    let mut live = monitor.live();
    stops.retain(|name, at| live.cluster.has_started_after(name, *at));
    if let Some(workers) = live.unresumed.get_mut(queue) {
        workers.retain(|name| !stops.contains_key(name));
    }
    Ok(())
}

async fn note_unresumed(monitor: &Monitor, queue: &str, workers: BTreeSet<String>) -> Result<(), Error> {
    let (name, stored) = (queue.to_owned(), workers.clone());
    monitor.history.write(move |writer| timeline::resume(&writer.db, &name, &stored)).await?;
    let mut live = monitor.live();
    live.paused.remove(queue);
    live.unresumed.insert(queue.to_owned(), workers);
    live.unresumed.retain(|_, workers| !workers.is_empty());
    Ok(())
}

/// Records that a queue is paused, and which workers have to consume it again afterwards.
async fn remember(monitor: &Monitor, queue: &str, workers: Vec<String>) -> Result<(), Error> {
    let (name, stored) = (queue.to_owned(), workers.clone());
    monitor.history.write(move |writer| timeline::pause(&writer.db, &name, &stored, now())).await?;
    let mut live = monitor.live();
    let unresumed = live.unresumed.remove(queue).unwrap_or_default();
    live.paused.entry(queue.to_owned()).or_default().extend(workers.into_iter().chain(unresumed));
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
