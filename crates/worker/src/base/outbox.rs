//! Holds the results and messages of finished tasks until the result store or the broker accepts them.
//!
//! The *end* of a task is one future that makes these *writes* in their order, and settles the task's message last. A
//! write that fails only delays that future. While it waits, the end may *leave its slot*: it goes on in the
//! background, and the next task starts.
//!
//! | file | job |
//! |---|---|
//! | this one | lets an end that waits leave its slot, bounds these ends, and gives them up at a shutdown |
//! | `writes` | repeats one write |
//! | `lane` | lets writes take turns |
//! | `write` | names a write, and sorts its errors |

mod lane;
mod write;
mod writes;

use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed, Ordering::SeqCst};
use std::time::Duration;

use celeriac_results::Retry;
use futures_util::future::BoxFuture;
use tokio::sync::{Notify, Semaphore};
use tokio::time::{Instant, sleep, timeout};

pub use self::write::{Obstacle, Write, WriteError};
use self::writes::{Waiting, Writes};

/// The most bytes of the ends that have left their slots. Further ends stay in their slots, so no more tasks start.
const ROOM: u32 = 128 << 20;
/// With so many messages that wait for a broker that is down, the worker takes no more tasks. If the outage needs a
/// restart of the worker, as for a new password, the messages of early tasks are lost.
const MAX_UNSENT: usize = 100;
/// The memory of an end besides its future and its data.
const OVERHEAD: usize = 4 << 10;
/// How long a warm shutdown waits for writes of which none succeeds. Kubernetes kills a worker after 30 s.
const GRACE: Duration = Duration::from_secs(15);
/// The same for a cold shutdown.
const LAST_CHANCE: Duration = Duration::from_secs(2);
/// How long tasks have to store their failures after [`Outbox::fail_messages`].
const FAILING: Duration = Duration::from_secs(5);
/// The time between two checks whether the writes make progress during a shutdown.
const CHECK: Duration = Duration::from_millis(500);

/// The ends of tasks whose writes wait.
pub struct Outbox {
    pub(crate) writes: Writes,
    /// One permit for each free byte of [`ROOM`].
    room: Arc<Semaphore>,
    /// The number of ends that still occupy their slots.
    in_slots: AtomicUsize,
    /// The executor notifies this when an end has left its slot, which wakes the delivery loop.
    pub(crate) vacated: Notify,
    given_up: Notify,
    is_closed: AtomicBool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Finish {
    Done,
    /// It goes on outside its slot.
    Later,
    /// A shutdown has dropped it.
    GivenUp,
}

/// Counts an end in `in_slots` until it is dropped.
struct InSlot<'a>(&'a AtomicUsize);

impl Outbox {
    /// `holds` is `celeriac_hold_results`: whether writes outlast an outage. `retry` is the result store's policy.
    pub(crate) fn new(holds: bool, retry: Retry) -> Self {
        Outbox {
            writes: Writes::new(holds, retry),
            room: Arc::new(Semaphore::new(ROOM as usize)),
            in_slots: AtomicUsize::new(0),
            vacated: Notify::new(),
            given_up: Notify::new(),
            is_closed: AtomicBool::new(false),
        }
    }

    /// Runs the end of a task, whose data has `size` bytes.
    ///
    /// The end leaves its slot while any write waits for the result store, which other tasks may not need, or for a
    /// full queue, which consuming empties. While the broker is down, the end stays: more tasks would only add messages
    /// that may be lost.
    pub(crate) fn finish(
        self: &Arc<Self>,
        size: usize,
        end: impl Future<Output = ()> + Send + 'static,
    ) -> impl Future<Output = Finish> {
        // An `async fn` would keep room for the unboxed end, and each task would copy those kilobytes.
        self.finish_boxed(share_of_room(size, &end), Box::pin(end))
    }

    async fn finish_boxed(self: &Arc<Self>, size: u32, mut end: BoxFuture<'static, ()>) -> Finish {
        let room_to_leave = async {
            let mut waiting = self.writes.waiting.subscribe();
            let may_leave = |waiting: &Waiting| self.writes.holds && waiting.for_store + waiting.for_room > 0;
            drop(waiting.wait_for(may_leave).await);
            self.room.clone().acquire_many_owned(size).await.ok()
        };
        let room_unless_done = self.in_slot(async {
            tokio::select! {
                biased;
                () = &mut end => None,
                room = room_to_leave => room,
            }
        });
        let room = match room_unless_done.await {
            Some(Some(room)) => room,
            Some(None) => return Finish::Done,
            None => return Finish::GivenUp,
        };
        let outbox = self.clone();
        tokio::spawn(async move {
            outbox.unless_given_up(end).await;
            drop(room);
        });
        Finish::Later
    }

    /// Runs an end that has no slot in the background, once it fits into [`ROOM`].
    pub fn detach(self: Arc<Self>, size: usize, end: impl Future<Output = ()> + Send + 'static) {
        let room = self.room.clone().acquire_many_owned(share_of_room(size, &end));
        tokio::spawn(async move {
            let _room = room.await;
            self.unless_given_up(end).await;
        });
    }

    /// Calls `attempt` until it succeeds. Its argument says whether the write has had to wait.
    ///
    /// # Errors
    /// When the write can never succeed, or the settings allow no further attempt.
    pub async fn insist<T, E: WriteError, F: Future<Output = Result<T, E>>>(
        &self,
        write: Write<'_>,
        attempt: impl FnMut(bool) -> F,
    ) -> Result<T, E> {
        self.writes.insist(write, attempt).await
    }

    pub fn waits_for_store(&self) -> bool {
        self.writes.waiting().for_store > 0
    }

    /// Whether no further task may start.
    pub(crate) fn is_full(&self) -> bool {
        let room = self.room.available_permits();
        // Unsent messages stop tasks only if some end has left its slot, that is, takes room.
        let has_many_unsent = || room < ROOM as usize && self.writes.waiting().for_broker >= MAX_UNSENT;
        // A broker that is only slow stops no tasks: it may have a memory alarm, which only consuming ends.
        room == 0 || (has_many_unsent() && self.writes.is_broker_away())
    }

    /// Runs an end that occupies its slot. Returns `None` if a shutdown has given it up.
    pub async fn in_slot<T>(&self, end: impl Future<Output = T>) -> Option<T> {
        self.in_slots.fetch_add(1, Relaxed);
        let _counted = InSlot(&self.in_slots);
        self.unless_given_up(end).await
    }

    /// Whether all ends that have left their slots are over.
    pub(crate) fn is_empty(&self) -> bool {
        self.room.available_permits() == ROOM as usize
    }

    /// Waits until all ends that have left their slots are over. No further end leaves its slot meanwhile.
    pub(crate) async fn empty(&self) {
        drop(self.room.acquire_many(ROOM).await);
    }

    /// During a shutdown, drops the ends once no task's code runs any more, and their writes make no progress.
    ///
    /// Celery's shutdown waits for all `retries` of a publish, so an unsent message gets at least a second for each.
    /// `load` returns the executor's number of tasks, and `before` runs before the ends are dropped.
    pub(crate) async fn give_up_when_stuck<F: Future>(
        &self,
        retries: u32,
        load: impl Fn() -> usize,
        before: impl Fn() -> F,
    ) -> ! {
        self.writes.advance(); // ends the pause before the next attempts
        let (mut progress, mut since) = (0, Instant::now());
        loop {
            sleep(CHECK).await;
            let before_check = std::mem::replace(&mut progress, self.writes.progress.load(Relaxed));
            let waiting = self.writes.waiting();
            let retry_time = Duration::from_secs(if waiting.for_broker > 0 { retries.into() } else { 0 });
            // The wait starts over if a write has progressed, none waits, or a task has yet to reach its end.
            if progress != before_check || waiting.total() == 0 || load() > self.in_slots.load(Relaxed) {
                since = Instant::now();
            } else if since.elapsed() >= GRACE.max(retry_time) {
                before().await;
                self.give_up();
                since = Instant::now();
            }
        }
    }

    /// Stops retrying the messages that these tasks send, and gives the tasks a moment to store that failure.
    pub(crate) async fn fail_messages(&self, ids: HashSet<String>) {
        if !ids.is_empty() {
            self.writes.out_of_time.send_replace(ids);
            sleep(FAILING).await;
        }
    }

    /// Waits a moment for the ends that have left their slots. Each write that is dropped from now on is logged.
    pub(crate) async fn last_chance(&self) {
        self.writes.advance(); // ends the pause before the next attempts
        drop(timeout(LAST_CHANCE, self.empty()).await);
        self.writes.is_giving_up.store(true, Relaxed);
    }

    /// Gives up all ends, also those that are yet to come. Their unsettled messages return to their queues.
    pub(crate) async fn close(&self) {
        self.is_closed.store(true, SeqCst);
        self.give_up();
        drop(timeout(LAST_CHANCE, self.empty()).await);
    }

    fn give_up(&self) {
        self.writes.is_giving_up.store(true, Relaxed);
        self.given_up.notify_waiters();
    }

    async fn unless_given_up<T>(&self, end: impl Future<Output = T>) -> Option<T> {
        let given_up = self.given_up.notified();
        let given_up = async {
            if !self.is_closed.load(SeqCst) {
                given_up.await;
            }
        };
        tokio::select! {
            biased;
            outcome = end => Some(outcome),
            () = given_up => None,
        }
    }
}

/// The bytes of [`ROOM`] that an end with `size` bytes of data takes. A larger end takes all of it.
fn share_of_room(size: usize, end: &impl Future) -> u32 {
    u32::try_from(size.saturating_add(size_of_val(end) + OVERHEAD)).map_or(ROOM, |size| size.min(ROOM))
}

impl Drop for InSlot<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Relaxed);
    }
}
