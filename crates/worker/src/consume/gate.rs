//! Holds a redelivered, late-acknowledged task until the judge has said what other workers have done with it.
//!
//! The question counts as the task's start, so it is asked only when a slot is free. Later tasks wait behind it, which
//! keeps their order and that slot.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::sync::Notify;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};

use crate::base::backoff::{Backoff, random};
use crate::base::lock::lock;
use crate::execute::Loss;
use crate::recovery::{Answer, Asker, RecoveryLog, fail_lost};
use crate::request::{Request, RequestInfo};
use crate::worker::consumer::Consumer;

/// How many questions a second a worker asks in the long run. Short tasks are redelivered by the thousand, and one that
/// has started is among the first.
const RATE: f64 = 2.0;
/// The pause before the next question about a task that runs on another worker.
const ASK_AGAIN: Duration = Duration::from_secs(1);
/// How long the queue for answers outlasts the last question.
const LINGER: Duration = Duration::from_secs(10);
/// The longest delay of a recovery, as a multiple of the first.
const MAX_BACKOFF: f64 = 60.0;
/// After so many deaths a task runs alone, so that those beside a culprit get through.
const ALONE_AFTER: u32 = 3;
/// How long other tasks wait for that: until it starts, and again while it runs, unless this is its last attempt.
const ALONE_TIMEOUT: Duration = Duration::from_secs(300);
/// How long a task that ran elsewhere at the last answer goes on waiting while there is none.
const UNANSWERED: Duration = Duration::from_secs(120);

/// The gate before the executor. Requests that wait here return to their queues when it is dropped.
pub(super) struct Gate {
    line: Arc<Line>,
    keeper: JoinHandle<()>,
}

#[derive(Default)]
struct Line {
    waiting: Mutex<Waiting>,
    /// Whether further requests have to wait. Changed only while `waiting` is locked.
    is_closed: AtomicBool,
    arrived: Notify,
}

#[derive(Default)]
struct Waiting {
    in_turn: VecDeque<Box<Request>>,
    aside: VecDeque<Aside>,
    /// Whether the last turn went to a task aside. Many of them would otherwise take all turns.
    was_aside: bool,
}

/// A task that runs on another worker.
struct Aside {
    request: Box<Request>,
    /// When the judge has last said so, and when to ask again.
    answered: Instant,
    due: Instant,
}

impl Gate {
    pub(super) fn new(consumer: &Arc<Consumer>, log: &Arc<RecoveryLog>) -> Self {
        let (consumer, line) = (consumer.clone(), Arc::<Line>::default());
        let (asker, backoff) = (Asker::new(log.clone()), log.settings.backoff);
        let keeper = Keeper { consumer, line: line.clone(), asker, backoff, used: (0.0, Instant::now()) };
        Gate { line, keeper: tokio::spawn(keeper.run()) }
    }

    /// Returns the request if it may pass now.
    pub(super) fn admit(&self, request: Box<Request>) -> Option<Box<Request>> {
        if !self.line.is_closed.load(Ordering::Acquire) && !is_suspect(&request.info) {
            return Some(request);
        }
        let mut waiting = lock(&self.line.waiting);
        waiting.in_turn.push_back(request);
        self.line.is_closed.store(true, Ordering::Release);
        self.line.arrived.notify_one();
        None
    }

    /// The number of requests whose task runs on another worker.
    pub(super) fn aside(&self) -> usize {
        lock(&self.line.waiting).aside.len()
    }

    /// The number of the other requests.
    pub(super) fn in_line(&self) -> usize {
        lock(&self.line.waiting).in_turn.len()
    }

    /// Returns the other requests to their queues.
    pub(super) fn clear_line(&self) {
        lock(&self.line.waiting).in_turn.clear();
    }

    /// Returns all requests to their queues.
    pub(super) fn clear(&self) {
        *lock(&self.line.waiting) = Waiting::default();
    }
}

impl Drop for Gate {
    fn drop(&mut self) {
        self.keeper.abort();
        self.clear();
    }
}

fn is_suspect(info: &RequestInfo) -> bool {
    info.policy.acks_late && (info.origin.redelivered || info.fatal_deliveries() > 0)
}

/// What becomes of a request.
#[derive(Clone, Copy, PartialEq)]
enum Fate {
    Run,
    /// It ran elsewhere at this time.
    Wait(Instant),
    Acknowledge,
    /// It goes back to its queue with this count of deaths.
    Postpone(u32),
    Fail(u32),
}

impl Fate {
    fn of(info: &RequestInfo, answer: Answer, max_deliveries: Option<u32>, backs_off: bool) -> Self {
        match answer {
            Answer::Running => Fate::Wait(Instant::now()),
            Answer::Finished => Fate::Acknowledge,
            Answer::Deaths(deaths) if deaths <= info.fatal_deliveries() => Fate::Run,
            Answer::Deaths(deaths) if info.is_last_attempt(max_deliveries) => Fate::Fail(deaths),
            Answer::Deaths(_) if max_deliveries.is_none() && !backs_off => Fate::Run,
            Answer::Deaths(1) if max_deliveries.is_none_or(|limit| limit > 2) => Fate::Run,
            Answer::Deaths(deaths) => Fate::Postpone(deaths),
        }
    }
}

/// Lets the requests through, one after the other.
struct Keeper {
    consumer: Arc<Consumer>,
    line: Arc<Line>,
    asker: Asker,
    backoff: Duration,
    /// The recent questions, less [`RATE`] for each second up to that time.
    used: (f64, Instant),
}

impl Keeper {
    async fn run(mut self) {
        loop {
            match self.next() {
                Ok((info, answered)) => self.examine(info, answered).await,
                Err(pause) => {
                    if timeout(pause, self.line.arrived.notified()).await.is_err() && pause == LINGER {
                        self.asker.rest();
                    }
                }
            }
        }
    }

    /// The request at the head of the line, with the time of its last answer. Without one, the time to wait.
    fn next(&self) -> Result<(Arc<RequestInfo>, Option<Instant>), Duration> {
        let (mut waiting, mut answered) = (lock(&self.line.waiting), None);
        let pause = waiting.aside.front().map(|aside| aside.due.saturating_duration_since(Instant::now()));
        let may_jump = !std::mem::take(&mut waiting.was_aside) || waiting.in_turn.is_empty();
        if may_jump
            && pause == Some(Duration::ZERO)
            && let Some(aside) = waiting.aside.pop_front()
        {
            waiting.in_turn.push_front(aside.request);
            (answered, waiting.was_aside) = (Some(aside.answered), true);
        }
        self.line.is_closed.store(!waiting.in_turn.is_empty(), Ordering::Release);
        waiting.in_turn.front().map(|request| (request.info.clone(), answered)).ok_or(pause.unwrap_or(LINGER))
    }

    /// The request stays in the line meanwhile, so that a shutdown finds it.
    async fn decide(&mut self, info: &Arc<RequestInfo>, answered: Option<Instant>) -> Fate {
        let (max_deliveries, backs_off) = (self.consumer.settings.max_deliveries, !self.backoff.is_zero());
        if !is_suspect(info) || !(answered.is_some() || info.runs_alone() || self.may_ask()) {
            return Fate::Run;
        }
        let limit = if info.runs_alone() { ALONE_TIMEOUT } else { Duration::MAX };
        if timeout(limit, self.wait_for_slot(info)).await.is_err() {
            return Fate::Postpone(info.fatal_deliveries());
        }
        let fate = |answer| Fate::of(info, answer, max_deliveries, backs_off);
        let answer = match self.is_head(info) {
            true => self.asker.ask(info, |answer| fate(answer) == Fate::Run).await,
            false => None,
        };
        let unanswered = answered.filter(|at| at.elapsed() < UNANSWERED).map_or(Fate::Run, Fate::Wait);
        answer.map_or(unanswered, fate)
    }

    async fn examine(&mut self, info: Arc<RequestInfo>, answered: Option<Instant>) {
        let (fate, max_deliveries) =
            (self.decide(&info, answered).await, self.consumer.settings.max_deliveries);
        let Some(mut request) = self.take(&info) else { return };
        let (label, consumer) = (info.label(), self.consumer.clone());
        match fate {
            Fate::Run => {
                let executor = &consumer.pool.executor;
                executor.submit(request);
                if executor.wake() {
                    // As in the delivery loop, which does not know of this request.
                    let executor = executor.clone();
                    tokio::spawn(async move {
                        sleep(Duration::from_millis(5)).await;
                        executor.wake();
                    });
                }
                if info.runs_alone() {
                    let limit =
                        if info.is_last_attempt(max_deliveries) { Duration::MAX } else { ALONE_TIMEOUT };
                    let _ = timeout(limit, executor.idle()).await;
                }
            }
            Fate::Wait(at) => {
                if answered.is_none() {
                    tracing::info!(
                        "Task {label} was delivered again: it waits while another worker may run it"
                    );
                }
                let due = Instant::now() + ASK_AGAIN.mul_f64(1.0 + random());
                lock(&self.line.waiting).aside.push_back(Aside { request, answered: at, due });
            }
            Fate::Acknowledge => {
                tracing::info!(
                    "Task {label} was delivered again: it has run on another worker, so it is only acknowledged"
                );
                request.ack();
            }
            Fate::Postpone(deaths) => {
                let delay = delay(self.backoff, deaths, random());
                let is_alone = deaths >= ALONE_AFTER
                    || max_deliveries.is_some_and(|limit| deaths >= limit.saturating_sub(1));
                tracing::warn!(
                    "Task {label} ran on {deaths} workers that died: it runs again in {} s",
                    delay.as_secs()
                );
                tokio::spawn(
                    async move { request.postpone(&consumer.producer, deaths, delay, is_alone).await },
                );
            }
            Fate::Fail(deaths) => drop(tokio::spawn(fail(consumer, request, deaths))),
        }
    }

    fn may_ask(&mut self) -> bool {
        let used = (self.used.0 - RATE * self.used.1.elapsed().as_secs_f64()).max(0.0);
        let may_ask = used < 16.0 + 2.0 * self.consumer.pool.max_concurrency() as f64;
        self.used = (used + f64::from(u8::from(may_ask)), Instant::now());
        may_ask
    }

    /// Executors do not say when one slot becomes free.
    async fn wait_for_slot(&self, info: &Arc<RequestInfo>) {
        let (pool, mut pauses) =
            (&self.consumer.pool, Backoff::new(Duration::from_millis(1), Duration::from_millis(50)));
        let slots = || if info.runs_alone() { 1 } else { pool.max_concurrency().max(1) };
        while pool.executor.load() >= slots() && self.is_head(info) {
            sleep(pauses.next()).await;
        }
    }

    fn is_head(&self, info: &Arc<RequestInfo>) -> bool {
        lock(&self.line.waiting).in_turn.front().is_some_and(|head| Arc::ptr_eq(&head.info, info))
    }

    fn take(&self, info: &Arc<RequestInfo>) -> Option<Box<Request>> {
        let mut waiting = lock(&self.line.waiting);
        let is_head = waiting.in_turn.front().is_some_and(|head| Arc::ptr_eq(&head.info, info));
        if is_head { waiting.in_turn.pop_front() } else { None }
    }
}

/// Fails a task after its last attempt, and has its message dead-lettered.
async fn fail(consumer: Arc<Consumer>, mut request: Box<Request>, deaths: u32) {
    let (info, worker) = (request.info.clone(), consumer.hostname());
    let reason = format!("Worker exited prematurely: {deaths} workers have died with this task.");
    let loss = Loss { origin: &info.origin, worker, reason: &reason };
    while !fail_lost(&consumer, info.message(), loss, true).await {
        sleep(Duration::from_secs(5)).await;
        if request.is_void() {
            return;
        }
    }
    request.give_back_counted(&consumer.producer, deaths, Some(&reason)).await;
}

/// The delay after this many deaths. `chance` is from 0 to 1, and parts the tasks that have died together.
fn delay(first: Duration, deaths: u32, chance: f64) -> Duration {
    let Some(doublings) = deaths.checked_sub(2) else { return Duration::ZERO };
    let factor = 2f64.powi(doublings.min(16).cast_signed()).min(MAX_BACKOFF / 1.25);
    first.mul_f64(factor * (1.0 + chance / 4.0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_recovery_is_prompt_and_further_ones_take_a_minute_to_an_hour() {
        let seconds = |deaths, chance| delay(Duration::from_secs(60), deaths, chance).as_secs();
        assert_eq!([1, 2, 3, 4].map(|deaths| seconds(deaths, 0.0)), [0, 60, 120, 240]);
        assert_eq!([seconds(2, 1.0), seconds(u32::MAX, 0.0), seconds(u32::MAX, 1.0)], [75, 2880, 3600]);
    }
}
