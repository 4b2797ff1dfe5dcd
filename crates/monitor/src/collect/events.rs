//! Receives events, stores them, and only then acknowledges them.
//!
//! [`celeriac::events::Receiver`] would not do: it acknowledges first, and shifts times by the sender's time zone.
//!
//! The monitor has *caught up* when it has handled all events so far. Only then does it declare silent workers lost. A *gap* is a
//! time in which it was not caught up, so that events may be missing. `monitor.live()` locks the state in memory.

use std::sync::Arc;
use std::time::Duration;

use celeriac_broker::{
    Connection, Error, Event as Arrival, Inbox, Prefetch, Session, Settlement, Subscription, Transport,
};
use celeriac_protocol::{Event, Message};
use celeriac_worker::Reconnect;
use celeriac_worker::control::decode;
use celeriac_worker::wall::now;
use futures_util::{StreamExt, stream};
use tokio::time::{Instant, timeout_at};

use super::event_queue;
use crate::history::{State, Step, Task, timeline};
use crate::monitor::Monitor;
use crate::queues::Queue;

/// The most messages that are not stored yet.
const PREFETCH: u16 = 1000;
/// A transaction ends at half of those messages, at this many bytes, or after this time.
const BATCH_BYTES: usize = 2 << 20;
const BATCH_TIME: Duration = Duration::from_millis(200);
/// The monitor has caught up when no message arrives for this long, or a transaction is not full.
const TICK: Duration = Duration::from_secs(1);
/// Seconds without catching up after which events may have been dropped: the default of `event_queue_ttl`.
const TOLERANCE: f64 = 5.0;

pub(super) async fn follow(monitor: Arc<Monitor>) {
    let transport = monitor.client.producer().control_publisher().transport().clone();
    let mut reconnect = Reconnect::new(transport.clone());
    loop {
        let error = match transport.connect().await {
            Ok(connection) => {
                let Err(error) = listen(&monitor, &*transport, &*connection, &mut reconnect).await;
                connection.close().await;
                error
            }
            Err(error) => error,
        };
        let reason = error.to_string();
        if monitor.live().disconnected.replace(reason.clone()).is_none_or(|known| known != reason) {
            tracing::warn!("Cannot receive events: {reason}. Trying again.");
        }
        let pause = reconnect.pause();
        reconnect.wait(pause).await;
    }
}

/// Stores batches of events until the connection fails, and notes about once a second that it has caught up.
async fn listen(
    monitor: &Arc<Monitor>,
    transport: &dyn Transport,
    connection: &dyn Connection,
    reconnect: &mut Reconnect,
) -> Result<!, Error> {
    let topology = event_queue::topology(monitor, transport).exclusive_where_needed(connection);
    connection.declare(&topology).await?;
    // The queue that celeriac 0.2.0 has declared for this history may still have events.
    if transport.capabilities().queue_limits {
        drain(monitor, connection, &event_queue::former_name(monitor)).await?;
    }
    let (session, mut inbox) = connection.open_session(Prefetch::Session(PREFETCH)).await?;
    for queue in &topology.queues {
        session.subscribe(&Subscription::new(&queue.name)).await?;
    }
    reconnect.reset();
    monitor.live().disconnected = None;
    tracing::info!("Connected to {}", transport.display_url());
    let mut has_reconnected = true;
    loop {
        let batch = Batch::gather(&mut inbox).await?;
        let is_caught_up = !batch.is_full;
        let is_stored = batch.store(monitor, &*session).await?;
        let is_due = has_reconnected || now() - monitor.live().caught_up >= 0.9 * TICK.as_secs_f64();
        if is_caught_up && is_stored && is_due {
            // However short an interruption was, it is a gap.
            catch_up(monitor, if has_reconnected { 0.0 } else { TOLERANCE }).await;
            has_reconnected = false;
        }
    }
}

/// Stores the events that wait in a queue, and deletes it. Later ones are in the monitor's current queue as well.
async fn drain(monitor: &Arc<Monitor>, connection: &dyn Connection, queue: &str) -> Result<(), Error> {
    let mut left = match connection.queue_len(queue).await {
        Err(Error::NotFound(_)) => return Ok(()),
        left => left?,
    };
    let (session, mut inbox) = connection.open_session(Prefetch::Session(PREFETCH)).await?;
    session.subscribe(&Subscription::new(queue)).await?;
    while left > 0 {
        let batch = Batch::gather(&mut inbox).await?;
        left = match batch.messages.len() as u64 {
            // Some may have expired.
            0 => left.min(connection.queue_len(queue).await?),
            count => left.saturating_sub(count),
        };
        batch.store(monitor, &*session).await?;
    }
    session.close().await;
    connection.delete_queue(queue).await
}

/// The messages that one transaction of the history stores.
#[derive(Default)]
struct Batch {
    messages: Vec<Message>,
    last_tag: Option<u64>,
    /// Whether it has reached its size while many more messages wait, so that the monitor is behind.
    is_full: bool,
}

impl Batch {
    /// Takes messages from the session's buffer of deliveries, `inbox`, until the batch is large or old enough.
    async fn gather(inbox: &mut Inbox) -> Result<Self, Error> {
        let (mut batch, mut bytes, mut deadline) = (Batch::default(), 0, Instant::now() + TICK);
        while !batch.is_full {
            let delivery = match timeout_at(deadline, inbox.recv()).await {
                Ok(Some(Arrival::Delivery(delivery))) => delivery,
                Ok(Some(Arrival::Lost(error))) => return Err(error),
                Ok(_) => return Err(Error::Lost("the event queue no longer exists".to_owned())),
                Err(_) => break,
            };
            deadline = deadline.min(Instant::now() + BATCH_TIME);
            bytes += delivery.message.body.len();
            batch.last_tag = Some(delivery.tag);
            batch.messages.push(delivery.message);
            batch.is_full = bytes >= BATCH_BYTES || batch.messages.len() >= usize::from(PREFETCH / 2);
        }
        // At a high rate of events each batch fills up. The monitor is behind only if many more messages wait.
        batch.is_full &= inbox.len() > usize::from(PREFETCH / 4);
        Ok(batch)
    }

    /// Returns whether the history has the events. They are acknowledged in any case, so that the broker does not fill.
    async fn store(self, monitor: &Arc<Monitor>, session: &dyn Session) -> Result<bool, Error> {
        let Some(tag) = self.last_tag else { return Ok(true) };
        let parts = &monitor.client.parts;
        let (codec, accept) = (parts.codec.as_deref(), &parts.settings.events.accept);
        // The app's serializer runs in another process, which gets several messages at once.
        let mut bodies = stream::iter(self.messages)
            .map(|message| async move { decode(codec, &message, accept).await })
            .buffered(32);
        let mut events = Vec::new();
        while let Some(body) = bodies.next().await {
            match body {
                Ok((body, _)) => take(monitor, body, &mut events),
                Err(reason) => skip(monitor, reason),
            }
        }
        let is_stored = record(monitor, events).await;
        session.settle(&[Settlement::AckThrough(tag)]).await?;
        Ok(is_stored)
    }
}

/// Applies the events of one message to the cluster, and collects those of tasks.
fn take(monitor: &Monitor, body: celeriac_protocol::Value, of_tasks: &mut Vec<Event>) {
    let now = now();
    for event in Event::read_all(body) {
        match event {
            Ok(event) if Task::is_subject_of(&event) && Task::id_in(&event).is_none() => {
                skip(monitor, "the event has no valid uuid".to_owned());
            }
            Ok(mut event) => {
                let mut live = monitor.live();
                live.events += 1;
                match event.group() {
                    "worker" => live.cluster.on_worker_event(&event, now),
                    _ if Task::is_subject_of(&event) => {
                        live.cluster.on_task_event(&mut event, now);
                        of_tasks.push(event);
                    }
                    _ => {}
                }
            }
            Err(error) => skip(monitor, error.to_string()),
        }
    }
}

fn skip(monitor: &Monitor, reason: String) {
    let (count, last) = &mut monitor.live().skipped;
    *count += 1;
    *last = crate::text::cut(&reason, 200);
    if count.is_power_of_two() {
        tracing::warn!("Skipped an invalid event ({count} so far): {last:?}");
    }
}

/// Stores events of tasks, and then the joins and losses of workers. It also updates the metrics and the queues'
/// counts. Returns whether the history could be written.
async fn record(monitor: &Arc<Monitor>, events: Vec<Event>) -> bool {
    let (shared, news, now) = (monitor.clone(), std::mem::take(&mut monitor.live().cluster.news), now());
    let stored = monitor.history.write(move |writer| {
        writer.record(&events, now, |event, task, step| {
            let mut live = shared.live();
            live.metrics.observe(event, task, step, now);
            live.timings.add(task, step);
            live.failures += u64::from(matches!(step, Step::Ended { state: State::Failed, .. }));
            task.queue.iter().for_each(|queue| live.queues.count(queue, step, now));
        })?;
        news.changes.iter().try_for_each(|change| timeline::add_change(&writer.db, change))?;
        // The tasks that a departed worker has held become unknown or returned.
        news.gone.iter().try_for_each(|gone| writer.abandon(gone, now))
    });
    let error = stored.await.err().map(|error| error.to_string());
    let known = std::mem::replace(&mut monitor.live().unwritable, error.clone());
    if let Some(error) = error.as_ref().filter(|_| known.is_none()) {
        tracing::error!("Cannot store events: {error}");
    }
    error.is_none()
}

/// Notes that all events up to now are handled, and a gap if the last such time is more than `tolerance` seconds ago.
async fn catch_up(monitor: &Arc<Monitor>, tolerance: f64) {
    let (now, keep) = (now(), monitor.options.purge_offline_workers.as_secs_f64());
    let has_news = {
        let live = &mut *monitor.live();
        // Even after 3 s, less than `TOLERANCE`, heartbeats may be missing, and messages may have left uncounted.
        if now - std::mem::replace(&mut live.caught_up, now) > tolerance.min(3.0) {
            live.listening_since = Some(now);
            live.cluster.after_gap(now); // gives all workers time for their next heartbeat
            live.queues.0.values_mut().for_each(Queue::lose_count); // resets the oldest message's age
        }
        live.cluster.sweep(now, keep); // declares workers lost, and forgets them after `keep` seconds
        live.metrics.sweep(&live.cluster, now, keep);
        !(live.cluster.news.changes.is_empty() && live.cluster.news.gone.is_empty())
    };
    if has_news {
        record(monitor, Vec::new()).await;
    }
    let noted = monitor.history.write(move |writer| {
        writer.store_timings(now)?;
        let had_gap = timeline::complete(&writer.db, now, tolerance)?; // records the gap, if any
        // Tasks that seem to wait may have run during the gap, so their results are looked up soon.
        if had_gap { writer.check_waiting(now + TOLERANCE) } else { Ok(()) }
    });
    if let Err(error) = noted.await {
        monitor.live().unwritable = Some(error.to_string());
    }
}
