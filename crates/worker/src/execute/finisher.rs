//! Stores the results of short tasks outside their slots, so that the next tasks run meanwhile and many results share one
//! write.
//!
//! Only a task with late acknowledgement leaves its slot early. Its message stays with the broker until the result is
//! stored, so a kill loses nothing.

use std::panic::AssertUnwindSafe;
use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use celeriac_broker::commit::collecting;
use celeriac_broker::lock::lock;
use celeriac_protocol::Value;
use futures_util::stream::poll_fn;
use futures_util::{FutureExt, StreamExt};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use super::load::{Load, Loaded};
use super::outcome::{Running, Success};
use super::tracer::Tracer;

/// The longest run of a task that leaves its slot. A longer one gains little.
const SHORT: Duration = Duration::from_millis(20);
/// The most tasks whose results are stored at once. Further ones keep their slots.
const MAX_TASKS: usize = 2_000;
/// The most bytes of a task's message and of its result. They are encoded on the thread that sends heartbeats.
const SMALL: usize = 16 << 10;
/// When no task has finished for so long, the store is in trouble, and further tasks stay with the broker.
const STALL: Duration = Duration::from_millis(100);

/// A task that has left its slot, its result, and the guard that keeps it in the executor's load.
type Finishing = Box<(Loaded, Running, Success)>;

pub(super) struct Finisher {
    sender: mpsc::Sender<Finishing>,
    load: Arc<Load>,
    progress: Arc<Mutex<Progress>>,
}

/// How many tasks the finisher has, and since when none of them has finished.
struct Progress {
    count: usize,
    since: Instant,
}

impl Finisher {
    /// Also returns the task that does the work. Aborting it returns the messages to their queues.
    pub(super) fn start(tracer: Arc<Tracer>, load: Arc<Load>) -> (Self, JoinHandle<()>) {
        let (sender, mut receiver) = mpsc::channel(MAX_TASKS);
        let progress = Arc::new(Mutex::new(Progress { count: 0, since: Instant::now() }));
        let finisher = Finisher { sender, load, progress: progress.clone() };
        let task = tokio::spawn(async move {
            let all = poll_fn(|context| receiver.poll_recv(context));
            all.for_each_concurrent(MAX_TASKS, |finishing| finish(&tracer, &progress, finishing)).await;
        });
        (finisher, task)
    }

    /// Passes the task to the background if it may leave its slot. Otherwise stores its result and settles it here.
    pub(super) async fn finish(&self, tracer: &Tracer, mut running: Running, success: Success) {
        if may_leave_slot(tracer, &running, &success)
            && let Ok(place) = self.sender.try_reserve()
            && self.enter()
        {
            // The result replaces a progress state that still waits for the store.
            running.status().forget_delayed();
            return place.send(Box::new((self.load.add(), running, success)));
        }
        running.finish(tracer, success).await;
    }

    /// Counts a task, unless the others are stalled or too many.
    fn enter(&self) -> bool {
        let (now, mut progress) = (Instant::now(), lock(&self.progress));
        if progress.count == 0 {
            progress.since = now;
        }
        let has_room = now < progress.since + STALL && progress.count < MAX_TASKS;
        progress.count += usize::from(has_room);
        has_room
    }
}

fn may_leave_slot(tracer: &Tracer, running: &Running, success: &Success) -> bool {
    let policy = &running.info.policy;
    let is_one_commit = running.uncommitted.is_some();
    let stores = is_one_commit || (!policy.ignore_result && tracer.store.name() != "disabled");
    let is_redelivered_after_kill = policy.acks_late && !running.info.is_settled();
    // A workflow's step keeps its slot: a second delivery looks for its result, so that the later steps run once.
    // That cannot happen within one commit.
    let in_workflow =
        !running.embed.chain.is_empty() || running.embed.chord.is_some() || running.may_be_repeated();
    let is_small = || running.info.body.data.len() <= SMALL && room_after(&success.value, SMALL).is_some();
    stores
        && is_redelivered_after_kill
        && (is_one_commit || !in_workflow)
        && success.runtime < SHORT
        && is_small()
}

/// Estimates the bytes of a value.
pub(super) fn size(value: &Value) -> usize {
    usize::MAX - room_after(value, usize::MAX).unwrap_or_default()
}

/// Estimates what is left of `room` bytes, and stops where they are used up.
fn room_after(value: &Value, room: usize) -> Option<usize> {
    let room = room.checked_sub(size_of::<Value>())?;
    match value {
        Value::String(text) | Value::BigInt(text) | Value::Decimal(text) => room.checked_sub(text.len()),
        Value::Bytes(bytes) => room.checked_sub(bytes.len()),
        Value::List(items) => items.iter().try_fold(room, |room, item| room_after(item, room)),
        Value::Map(map) => {
            map.iter().try_fold(room, |room, (key, item)| room_after(item, room.checked_sub(key.len())?))
        }
        _ => Some(room),
    }
}

async fn finish(tracer: &Tracer, progress: &Mutex<Progress>, finishing: Finishing) {
    // They are dropped in reverse order, so the task stays in the load until its request is gone.
    let (_counted, mut running, success) = *finishing;
    let span = running.span.clone();
    // The future is pinned here, because each async function that took it by value would keep a copy.
    let finished = pin!(collecting(running.collector(), running.finish(tracer, success)));
    // The task has left its slot, but is still in the executor's load. So the outbox counts it as `in_slot`, and a
    // shutdown does not mistake it for a task whose code still runs.
    if AssertUnwindSafe(tracer.outbox.in_slot(span.around(finished))).catch_unwind().await.is_err() {
        tracing::error!("storing a result panicked");
    }
    let (now, mut progress) = (Instant::now(), lock(progress));
    *progress = Progress { count: progress.count - 1, since: now };
}
