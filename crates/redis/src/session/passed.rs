//! Lets a worker reach the tasks that are queued behind many countdowns (messages with an ETA) without reading those.
//!
//! Only the front of a Redis list can be taken. So a script *passes* the distant countdowns there: it leases a batch of
//! them, a *run*, without sending them to the worker. The session soon returns them to the front, one run at a time,
//! and any worker takes them as usual. Runs may change their order by that, and other messages keep theirs. If the
//! process dies, the leases are requeued like all others.

use std::collections::{HashMap, VecDeque};
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use celeriac_broker::Error;
use tokio::time::{Instant, sleep_until};

use super::held::{ConsumedQueue, HeldDeliveries};
use super::polling::Polling;
use super::queues::ConsumedQueues;
use crate::connection_state::ConnectionState;
use crate::error::is_temporary;
use crate::reply::{array, number};
use crate::signals::Change;

/// The most countdowns in a run. A pass begins whenever the worker has received this many from one queue.
const RUN: u64 = 256;
/// The most runs that are passed between two fetches. Settlements wait for that time, some milliseconds.
const MAX_RUNS: usize = 16;
/// The longest time between the returns of two runs. An idle worker gets the next one at once.
const PAUSE: Duration = Duration::from_millis(100);
/// A countdown is distant if it is due later than this, plus [`PER_RUN`] for each run that returns before it.
const MARGIN: Duration = Duration::from_secs(60);
const PER_RUN: Duration = Duration::from_millis(250);
/// The number in the tag of the first passed lease. It is above those of deliveries, below the range of `claim.rs`, and
/// exact in Lua's floats.
const FIRST_NUMBER: u64 = 1 << 50;

pub(super) struct PassedCountdowns {
    /// Whether the session's consumer wants countdowns to be passed.
    pub is_enabled: bool,
    connection: Arc<ConnectionState>,
    session: u64,
    /// How many countdowns the worker has received from each queue since the last pass there.
    received: HashMap<Arc<str>, usize>,
    /// The queue at which a pass has stopped after [`MAX_RUNS`], and is to continue.
    passing: Option<Arc<str>>,
    /// Oldest first.
    runs: VecDeque<Run>,
    next_number: u64,
    next_return: Instant,
}

struct Run {
    queue: ConsumedQueue,
    /// The priority step of the list to which the run returns.
    step: i64,
    numbers: Range<u64>,
}

impl PassedCountdowns {
    pub(super) fn new(connection: Arc<ConnectionState>, session: u64) -> Self {
        PassedCountdowns {
            is_enabled: false,
            connection,
            session,
            received: HashMap::new(),
            passing: None,
            runs: VecDeque::new(),
            next_number: FIRST_NUMBER,
            next_return: Instant::now(),
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.runs.is_empty()
    }

    /// Appends the lease numbers of all passed countdowns, so that they are renewed with the others.
    pub(super) fn with(&self, mut leases: Vec<u64>) -> Vec<u64> {
        leases.extend(self.runs.iter().flat_map(|run| run.numbers.clone()));
        leases
    }

    /// Counts received countdowns. `changes` has, by queue, how many more deliveries the worker exempts from its
    /// prefetch count, as it does for each countdown.
    pub(super) fn note(&mut self, changes: &[(Arc<str>, isize)]) {
        for (queue, change) in changes.iter().filter(|(_, change)| self.is_enabled && *change > 0) {
            *self.received.entry(queue.clone()).or_default() += change.unsigned_abs();
        }
    }

    /// Waits until the next run is to be returned, or not at all while a pass is unfinished.
    pub(super) async fn due(&self) {
        if self.passing.is_none() {
            sleep_until(self.next_return).await;
        }
    }

    /// Puts back the oldest run if that is due, and passes further countdowns if needed. Call it after a fetch.
    pub(super) async fn advance(
        &mut self,
        queues: &ConsumedQueues,
        held: &HeldDeliveries,
        polling: &Polling,
    ) -> Result<(), Error> {
        // `polling.is_due` means that the lists may have messages. An idle worker finds none, although it has room.
        let is_idle =
            |name: &str| !polling.is_due && queues.get(name).is_some_and(|queue| held.has_room(queue));
        // Returning comes before passing. Otherwise the run would land in front of the task that a pass has uncovered.
        if let Some(run) = self.runs.front()
            && (is_idle(&run.queue.name) || self.next_return <= Instant::now())
        {
            self.next_return = Instant::now() + PAUSE;
            self.put_back(run).await.map(|()| drop(self.runs.pop_front())).or_else(unless_temporary)?;
        }
        // A pass goes on, or begins where the worker has received a whole run of countdowns.
        let name = self.passing.take().or_else(|| {
            self.received.extract_if(|_, count| *count as u64 >= RUN).next().map(|(name, _)| name)
        });
        // A pass is useful only while the lists have more messages and Redis permits fetching.
        let name = name.filter(|_| polling.is_due && !polling.is_refused);
        match name.and_then(|name| queues.with_lists().find(|queue| queue.name == name)) {
            Some(queue) => self.pass(queue).await.or_else(unless_temporary),
            None => Ok(()),
        }
    }

    /// Puts back all runs, the newest first, which restores their order.
    pub(super) async fn return_all(&mut self) -> Result<(), Error> {
        while let Some(run) = self.runs.pop_back() {
            self.put_back(&run).await?;
        }
        Ok(())
    }

    async fn pass(&mut self, queue: &ConsumedQueue) -> Result<(), Error> {
        for _ in 0..MAX_RUNS {
            if self.pass_run(queue).await? < RUN {
                return Ok(());
            }
        }
        self.passing = Some(queue.name.clone());
        Ok(())
    }

    /// Leases one run, and returns its length.
    async fn pass_run(&mut self, queue: &ConsumedQueue) -> Result<u64, Error> {
        let ConnectionState { client, owner, taken, .. } = &*self.connection;
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let distant = now + MARGIN + PER_RUN * u32::try_from(self.runs.len()).unwrap_or(u32::MAX);
        let (first, prefix) = (self.next_number, self.prefix());
        let lists: Vec<_> = queue.lists.iter().map(String::as_str).collect();
        // `taken` lists the leases that the connection may hold. All possible ones go there before the call, in case
        // its answer is lost. Unused ones are removed below.
        taken.add(self.session, first..first + RUN);
        let call = client.call_or_lose(&client.scripts.pass_countdowns, &lists, |call| {
            call.arg(owner).arg(&*queue.name).arg(&*queue.suffix).arg(&prefix);
            call.arg(first).arg(RUN).arg(distant.as_secs())
        });
        let answer: Vec<_> = array(call.await?).iter().filter_map(number).collect();
        // The script answers with the run's length, and the priority step of its list.
        let [count @ (0..), step] = answer[..] else {
            return Err(Error::Lost("unexpected reply from Redis".to_owned()));
        };
        self.next_number += count.unsigned_abs();
        taken.remove(self.session, std::iter::once(self.next_number..first + RUN));
        if count > 0 {
            if self.runs.is_empty() {
                self.next_return = Instant::now() + PAUSE;
            }
            self.runs.push_back(Run { queue: queue.clone(), step, numbers: first..self.next_number });
        }
        Ok(count.unsigned_abs())
    }

    async fn put_back(&self, Run { queue, step, numbers }: &Run) -> Result<(), Error> {
        let ConnectionState { client, taken, sessions, .. } = &*self.connection;
        let (mut lists, prefix) = (queue.lists.to_vec(), self.prefix());
        let call = client.call_with(&client.scripts.return_countdowns, &mut lists, |call| {
            call.arg(&*queue.name).arg(step).arg(&*queue.suffix).arg(&prefix);
            call.arg(numbers.start).arg(numbers.end - 1)
        });
        call.await?;
        taken.remove(self.session, [numbers.clone()]);
        sessions.lists_changed(Change::Own(&queue.lists));
        Ok(())
    }

    fn prefix(&self) -> String {
        format!("{}.{}.", self.connection.owner, self.session)
    }
}

/// Ignores a temporary error, since the next call of `advance` tries again.
fn unless_temporary(error: Error) -> Result<(), Error> {
    if is_temporary(&error) { Ok(()) } else { Err(error) }
}
