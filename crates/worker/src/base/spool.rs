//! A *spool* writes text on a thread of its own, because a pipe or a disk may stall and heartbeats must go on.
//!
//! | the destination | what happens |
//! |---|---|
//! | keeps up | Callers wait for their text, so it survives a kill and keeps its place among that of other processes. |
//! | is slow | The text waits in memory. New tasks wait for [`Spool::room`]. |
//! | has stalled | Nothing waits. Text beyond the capacity is dropped and counted. |

#[cfg(test)]
mod tests;

use std::cell::Cell;
use std::collections::VecDeque;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use celeriac_broker::lock::lock;

/// The log, standard output and standard error. They share a spool, because they often share a pipe.
pub static OUTPUT: Spool = Spool::new("celeriac-log");

/// With this many unwritten bytes, further text is dropped.
const CAPACITY: usize = 8 << 20;
/// With this many unwritten bytes, new tasks wait. Running tasks that write wait at half of it, so that one of them
/// cannot keep all new ones from starting.
const BACKLOG: usize = 256 << 10;
/// The most bytes that a pipe does not mix with those of other processes (`PIPE_BUF`).
const ATOMIC: usize = 4096;
/// A destination has stalled if it takes longer than this for [`ATOMIC`] bytes.
const STALL: Duration = Duration::from_secs(5);
/// The total time that callers wait for slow writes in each second. It leaves time to answer remote control, whose
/// clients wait for one second.
const MAX_WAIT: Duration = Duration::from_millis(300);
/// A shorter wait is only the cost of switching threads, and does not count towards [`MAX_WAIT`].
const SLOW: Duration = Duration::from_millis(1);
/// For how many texts of [`Spool::write_routine`] callers wait in each second. More would slow short tasks down.
const AWAITED: u32 = 100;
/// How long further routine texts gather before the thread writes them, because waking it costs more than a write.
const LINGER: Duration = Duration::from_millis(1);

thread_local! {
    /// Whether this thread runs only tasks, so that it may block.
    pub(crate) static IS_TASK_THREAD: Cell<bool> = const { Cell::new(false) };
}

/// Where text goes. Its methods may block, and must not panic.
pub trait Destination: Send + Sync {
    /// Writes whole lines.
    fn write(&self, text: &str);

    /// Called in the place of texts that were dropped.
    fn dropped(&self, count: u64);
}

/// A queue of texts, and the thread that writes them in order. The thread starts with the first text.
pub struct Spool {
    name: &'static str,
    has_thread: OnceLock<bool>,
    state: Mutex<State>,
    /// The unwritten bytes. It changes only under the lock.
    size: AtomicUsize,
    added: Condvar,
    written: Condvar,
}

/// A position in the output of a spool: the number of pieces before it.
#[derive(Debug, Clone, Copy)]
pub struct Position(u64);

struct State {
    queue: VecDeque<Piece>,
    /// The number of pieces so far, and of those that are written.
    added: u64,
    written: u64,
    /// When the current write counts as stalled.
    stalls_at: Option<Instant>,
    /// A caller has waited in vain, so none waits until all is written.
    is_behind: bool,
    /// Whether the writing thread waits without a time limit, so that the next text has to wake it.
    is_asleep: bool,
    second: Option<Second>,
}

struct Piece {
    destination: Arc<dyn Destination>,
    text: String,
    /// The number of texts that were dropped after this one.
    dropped_after: u64,
}

/// How callers have waited in the current second.
struct Second {
    start: Instant,
    waited: Duration,
    /// The number of routine texts.
    routine: u32,
}

impl Spool {
    pub(crate) const fn new(name: &'static str) -> Self {
        let state = State {
            queue: VecDeque::new(),
            added: 0,
            written: 0,
            stalls_at: None,
            is_behind: false,
            is_asleep: false,
            second: None,
        };
        Spool {
            name,
            has_thread: OnceLock::new(),
            state: Mutex::new(state),
            size: AtomicUsize::new(0),
            added: Condvar::new(),
            written: Condvar::new(),
        }
    }

    /// Writes a text, and waits for that unless the destination is slow.
    pub fn write(&'static self, destination: &Arc<impl Destination + 'static>, text: String) {
        self.add(destination, text);
        self.catch_up();
    }

    /// Like [`write`](Self::write) for a *routine* text, one that each task may cause. A busy worker does not wait.
    pub fn write_routine(&'static self, destination: &Arc<impl Destination + 'static>, text: String) {
        self.add(destination, text);
        if lock(&self.state).second().count_routine() <= AWAITED {
            self.catch_up();
        }
    }

    /// Waits until the texts so far are written, unless their destination is slow. Call it before code that may crash
    /// or write directly, so that the texts are neither lost nor out of order.
    pub fn catch_up(&self) {
        self.catch_up_to(self.position());
    }

    /// The end of the texts so far.
    pub fn position(&self) -> Position {
        Position(if self.size() == 0 { 0 } else { lock(&self.state).added })
    }

    /// The same as [`catch_up`](Self::catch_up) for the texts before a position.
    pub fn catch_up_to(&self, Position(last): Position) {
        if self.size() == 0 || lock(&self.state).written >= last {
            return;
        }
        self.added.notify_one();
        let (mut state, start) = (lock(&self.state), Instant::now());
        if state.is_behind {
            return;
        }
        let timeout = MAX_WAIT.saturating_sub(state.second().waited);
        let waited = self.written.wait_timeout_while(state, timeout, |state| state.written < last);
        let (mut state, outcome) = waited.unwrap_or_else(PoisonError::into_inner);
        state.is_behind |= outcome.timed_out();
        if start.elapsed() > SLOW {
            state.second().waited += start.elapsed();
        }
    }

    /// Blocks until the texts so far are written, or their destination has stalled.
    pub fn flush(&self) {
        let state = lock(&self.state);
        let last = state.added;
        drop(self.wait_unless_stalled(state, |state| state.written < last));
    }

    /// Blocks until the texts so far are written, however long that takes.
    pub(crate) fn drain(&self) {
        let state = lock(&self.state);
        let last = state.added;
        drop(self.written.wait_while(state, |state| state.written < last));
    }

    /// Whether the destination is too slow for the spool, so that a write which bypasses the spool may block.
    pub fn is_behind(&self) -> bool {
        self.size() > 0 && lock(&self.state).is_behind
    }

    pub(crate) fn has_stalled(&self) -> bool {
        lock(&self.state).until_stall().is_zero()
    }

    /// Waits while a slow destination is far behind.
    pub(crate) async fn room(&self) {
        while self.size() > BACKLOG && !self.has_stalled() {
            tokio::time::sleep(SLOW).await;
        }
    }

    fn size(&self) -> usize {
        self.size.load(Ordering::Acquire)
    }

    /// Queues a text, joined to the last piece if it fits. If no thread can be started, it writes the text directly.
    fn add(&'static self, destination: &Arc<impl Destination + 'static>, text: String) {
        let start = || std::thread::Builder::new().name(self.name.to_owned()).spawn(|| self.run()).is_ok();
        if !self.has_thread.get_or_init(start) {
            return destination.write(&text);
        }
        let mut state = lock(&self.state);
        if IS_TASK_THREAD.get() {
            state = self.wait_unless_stalled(state, |_| self.size() > BACKLOG / 2);
        }
        let (size, length) = (self.size(), text.len());
        let has_room = |last: &Piece| {
            std::ptr::addr_eq(Arc::as_ptr(&last.destination), Arc::as_ptr(destination))
                && last.dropped_after == 0
                && last.text.len() + length <= ATOMIC
        };
        match state.queue.back_mut() {
            Some(last) if size >= CAPACITY => return last.dropped_after += 1,
            Some(last) if has_room(last) => last.text.push_str(&text),
            _ => {
                state.queue.push_back(Piece { destination: destination.clone(), text, dropped_after: 0 });
                state.added += 1;
            }
        }
        self.size.store(size + length, Ordering::Release);
        if std::mem::take(&mut state.is_asleep) {
            drop(state);
            self.added.notify_one();
        }
    }

    fn wait_unless_stalled<'a>(
        &self,
        mut state: MutexGuard<'a, State>,
        goes_on: impl Fn(&State) -> bool,
    ) -> MutexGuard<'a, State> {
        while goes_on(&state)
            && let left = state.until_stall()
            && !left.is_zero()
        {
            state = self.written.wait_timeout(state, left).unwrap_or_else(PoisonError::into_inner).0;
        }
        state
    }

    fn run(&self) {
        loop {
            let Piece { destination, text, dropped_after } = self.next();
            destination.write(&text);
            if dropped_after > 0 {
                destination.dropped(dropped_after);
            }
            let mut state = lock(&self.state);
            self.size.fetch_sub(text.len(), Ordering::Release);
            state.written += 1;
            state.stalls_at = None;
            state.is_behind &= !state.queue.is_empty();
            drop(state);
            self.written.notify_all();
        }
    }

    fn next(&self) -> Piece {
        let mut state = lock(&self.state);
        if state.queue.is_empty() && state.second().routine > AWAITED {
            state = self.added.wait_timeout(state, LINGER).unwrap_or_else(PoisonError::into_inner).0;
        }
        loop {
            if let Some(piece) = state.queue.pop_front() {
                // A long line is one write whose progress nobody sees, so it gets up to three times as long.
                let parts = piece.text.len().div_ceil(ATOMIC).clamp(1, 3);
                state.stalls_at = Some(Instant::now() + STALL * parts as u32);
                return piece;
            }
            state.is_asleep = true;
            state = self.added.wait(state).unwrap_or_else(PoisonError::into_inner);
        }
    }
}

impl State {
    fn until_stall(&self) -> Duration {
        self.stalls_at.map_or(STALL, |at| at.saturating_duration_since(Instant::now()))
    }

    /// The counts of the current second. They start over when it has passed.
    fn second(&mut self) -> &mut Second {
        self.second.take_if(|second| second.start.elapsed().as_secs() > 0);
        self.second.get_or_insert_with(|| Second {
            start: Instant::now(),
            waited: Duration::ZERO,
            routine: 0,
        })
    }
}

impl Second {
    fn count_routine(&mut self) -> u32 {
        self.routine += 1;
        self.routine
    }
}
