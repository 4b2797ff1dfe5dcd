//! Reads the broker's side of the metric of due tasks, which autoscalers use. The crate's `due.rs` computes the metric
//! from each [`Reading`] and from the tasks that workers hold.
//!
//! A queue's depth includes countdowns that are not due. So this browses its next messages for their ETAs, where the broker can
//! show them. A *look* is one such browse.

use std::time::Duration;

use celeriac_broker::QueueLoad;
use celeriac_limits::Listing;
use celeriac_worker::wall::now;

use crate::answers::waiting::Next;
use crate::due::{Holdings, Reading, Shown};
use crate::monitor::{Live, Monitor};

/// How many messages are searched for countdowns: at first, and if none of those is due.
const LOOKS: [usize; 2] = [100, 5000];
/// Seconds for which the longer look is not repeated while the depth stays the same.
const LOOK_AGE: f64 = 60.0;
const TIMEOUT: Duration = Duration::from_secs(5);

pub(super) async fn read(monitor: &Monitor, name: &str, load: QueueLoad, limited: &Listing) -> Reading {
    let (at, quirks) = (now(), monitor.client.producer().publisher().transport().quirks());
    let (mut messages, mut shown) = (load.messages, Shown::default());
    if let Some(recent) = recent_look(monitor, name, messages) {
        shown = recent;
    } else if messages > 0 && !quirks.speaks_amqp {
        // RabbitMQ cannot be browsed. A message that a broker does not show counts as due.
        if let Ok(Some((count, etas))) = tokio::time::timeout(TIMEOUT, look(monitor, name)).await {
            // The look may find more than was counted. With the old count, a new countdown would hide a due task.
            (messages, shown) = (messages.max(count as u64), Shown { etas, at });
        }
    }
    // The limit store has a backlog for each pair of queue and task name.
    let backlogs = limited.backlogs.iter().filter(|backlog| backlog.source.queue == name);
    Reading {
        at,
        messages,
        consumers: quirks.speaks_amqp.then_some(load.consumers),
        shown,
        limited: limited.waiting_in(name),
        permits: backlogs.map(|backlog| backlog.running).sum(),
        is_store_away: monitor.live().limits_error.is_some(),
    }
}

pub(super) fn record(live: &mut Live, readings: Vec<(String, Reading)>) {
    let holdings = Holdings::of(&live.cluster, now());
    for (name, reading) in readings {
        if let Some(queue) = live.queues.0.get_mut(&name) {
            queue.due.record(reading, &holdings.of_queue(&name));
        }
    }
}

/// The last look, if it was a long one, is recent, and the depth has not changed since.
fn recent_look(monitor: &Monitor, name: &str, messages: u64) -> Option<Shown> {
    let live = monitor.live();
    let last = live.queues.0.get(name)?.due.reading().filter(|last| last.messages == messages)?;
    let is_recent = (0.0..LOOK_AGE).contains(&(now() - last.shown.at));
    (is_recent && last.shown.etas.len() >= LOOKS[0]).then(|| last.shown.clone())
}

/// Browses a queue. Returns the number of messages that it saw, and the ETAs of those that are not due.
async fn look(monitor: &Monitor, name: &str) -> Option<(usize, Vec<f64>)> {
    let connection = monitor.client.producer().publisher().connection().await.ok()?;
    let mut found = None;
    for limit in LOOKS {
        let messages = connection.browse(name, limit).await.ok()?;
        let (count, now) = (messages.len(), now());
        let etas = messages.into_iter().filter_map(|message| Next::from(message).eta);
        let (_, etas) = found.insert((count, etas.filter(|eta| *eta > now).collect::<Vec<_>>()));
        if etas.len() < limit {
            break;
        }
    }
    found
}
