//! The leader of a schedule: it takes turns at the app's ledger, and carries out the steps of its timetable.
//!
//! The ledger is the table of last runs in the broker, which one process holds at a time. A turn is the time for which this
//! leader holds it. Operators need it too, and so do the leaders of other versions of the schedule during a deploy.
//! An entry is a periodic task, and a run is one time at which it is due. The [`Timetable`] decides what each due entry
//! needs, as a [`Step`]: to send a run, to ask a custom schedule, or only to store the entry's record.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use celeriac_broker::ledger::{Ledger, Purpose, Rows};
use celeriac_broker::{Connection, Error};
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tokio::time::{Instant, sleep, timeout};

use crate::alone::Unshared;
use crate::entry::{Entry, ledger_name};
use crate::instance::{Duty, Instance, Stop};
use crate::operations::disagreement;
use crate::rows::Record;
use crate::standby;
use crate::status::Status;
use crate::term::{Outgoing, Term, store};
use crate::time::{Time, now, until};
use crate::timetable::{Action, Answer, Rules, Step, Timetable};

/// The most runs in one commit. On RabbitMQ, a leader that dies within a commit causes that many duplicates at most.
const BATCH: usize = 50;
/// A leader keeps a ledger that others need while its next run is this close, for at most [`TURN`].
const LINGER: Duration = Duration::from_millis(100);
const TURN: Duration = Duration::from_millis(500);
/// The longest sleep, so that the leader notices a change of the system's clock. It is also the longest pause between
/// two turns, multiplied by the number of other versions that run.
const TICK: Duration = Duration::from_secs(1);
/// How long a stopping leader waits for the ledger, in order to record there that its version has stopped.
const SIGN_OFF: Duration = Duration::from_millis(400);

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Run {
    /// The index of its entry.
    pub entry: usize,
    pub task_id: String,
}

/// What a [`Sender`] has made of a run.
pub enum Prepared {
    /// The message, unless the sender has published it by itself; and what to do once the broker has it.
    Ready(Option<Box<Outgoing>>, Option<BoxFuture<'static, ()>>),
    /// It can be sent later, for this reason.
    Postponed(String),
    /// It cannot be sent, for this reason.
    Failed(String),
}

/// The app, as its scheduler needs it.
#[async_trait]
pub trait Sender: Send + Sync {
    /// Makes the messages of runs. Returns one outcome for each.
    async fn prepare(&self, runs: Vec<Run>) -> Vec<Prepared>;

    /// Asks the [external schedule](crate::Schedule::External) of an entry whether it is due after its last run.
    async fn ask(&self, _entry: usize, _last: Time) -> Result<Answer, String> {
        Err("it has no external schedule".to_owned())
    }
}

/// Sends the entries of one version of a schedule whenever its instance is the leader.
pub struct Scheduler {
    timetable: Timetable,
    sender: Arc<dyn Sender>,
    ledger: String,
    status: Arc<Status>,
    /// Why runs wait, by their entries. The log has each reason once.
    postponed: HashMap<usize, String>,
    /// The runs that are prepared and not committed, by their entries. Another attempt uses the same message: preparing it
    /// may have taken a lock of the app, or reported a start.
    ready: HashMap<usize, Ready>,
    /// The last warning that instances define entries differently. It is kept so that the log has it only once.
    disagreement: Option<String>,
}

struct Ready {
    task_id: String,
    outgoing: Option<Outgoing>,
    afterwards: Option<BoxFuture<'static, ()>>,
}

impl Ready {
    /// Whether the message has no expiry, so that a later attempt can still use it.
    fn lasts(&self) -> bool {
        self.outgoing.as_ref().is_none_or(|outgoing| outgoing.message.properties.expiration.is_none())
    }
}

impl Scheduler {
    pub fn new(instance: &Instance, entries: Vec<Entry>, rules: Rules, sender: Arc<dyn Sender>) -> Self {
        let timetable = Timetable::new(&instance.app, entries, rules, now());
        let (ledger, status) = (ledger_name(&instance.app, /* election */ ""), instance.status.clone());
        let (postponed, ready) = (HashMap::new(), HashMap::new());
        Scheduler { timetable, sender, ledger, status, postponed, ready, disagreement: None }
    }

    /// Runs until `stop`, through any outage of the broker. It may be called again.
    ///
    /// # Errors
    /// When the broker cannot keep a schedule, or does not let this user do so.
    pub async fn run(&mut self, instance: &Instance, stop: impl Future<Output = ()>) -> Result<(), Error> {
        let version = self.timetable.version().to_owned();
        instance.run(&version, /* custom scheduler class */ "", self, stop).await
    }

    /// The record of each entry, in their order, as this instance knows them; none if it has never been the leader.
    pub fn records(&self) -> impl Iterator<Item = &Record> {
        self.timetable.records()
    }

    /// Takes the ledger and reads its rows. An instance that leads without an election uses its own backup instead.
    async fn hold(&mut self, term: &Term) -> Result<(Box<dyn Ledger>, Rows), Error> {
        match term.is_alone {
            true => Ok((Unshared::open(term.connection.clone()), self.timetable.backup.rows.clone())),
            false => term.connection.hold(&self.ledger, Purpose::Storage).await,
        }
    }

    /// Holds the ledger until others need it. Returns the shortest pause before the next turn: zero, unless the broker has
    /// lost the ledger, and other instances need time to restore it. `has_paused` says that such a pause has just ended.
    async fn take_turn(
        &mut self,
        term: &Term,
        ledger: &dyn Ledger,
        rows: Rows,
        has_paused: bool,
        stop: &Stop,
    ) -> Result<Duration, Error> {
        standby::restore(&mut self.timetable, ledger, rows).await?;
        store(ledger, self.timetable.load(now())).await?;
        self.show();
        // Never pause twice in a row: nobody holds the ledger in a pause, so a policy of the broker may drop it again.
        if let Some(end) = self.timetable.backup.recovers_until(now()).filter(|_| !has_paused) {
            return Ok(until(end, now()));
        }
        let since = Instant::now();
        let mut confirmed = since;
        while !stop.is_requested() {
            let pause = until(self.timetable.next_wake(), now());
            let is_wanted = ledger.wanted().now_or_never().is_some();
            let is_shared = is_wanted || self.timetable.versions() > 1;
            let has_overstayed = is_wanted && since.elapsed() > TURN;
            if (is_shared && pause > LINGER) || has_overstayed {
                break;
            }
            tokio::select! {
                biased;
                error = term.ended() => return Err(error),
                error = ledger.lost() => return Err(error),
                () = stop.requested() => break,
                () = ledger.wanted(), if !is_wanted => continue,
                () = sleep(pause.min(TICK)), if !pause.is_zero() => {}
                () = std::future::ready(()), if pause.is_zero() => {}
            }
            // The next turn loads the rows again, as when the clock was set back.
            if self.timetable.is_outdated(now()) {
                break;
            }
            store(ledger, self.timetable.keep_alive(now()).into_iter().collect()).await?;
            let steps = self.timetable.take_due(now(), BATCH);
            if steps.is_empty() {
                continue;
            }
            // A frozen process may have lost the ledger. Check that first, as preparing a run has side effects.
            if confirmed.elapsed() > 2 * TICK {
                ledger.confirm().await?;
            }
            confirmed = Instant::now();
            self.carry_out(term, ledger, steps).await?;
        }
        Ok(Duration::ZERO)
    }

    /// Updates the metrics, and logs which entries other versions have taken over.
    fn show(&mut self) {
        for record in self.timetable.records() {
            if self.status.show(record) {
                tracing::info!("beat: Leaving {:?} to an instance that has a newer form of it.", record.name);
            }
        }
        // Names the entries that instances have defined differently for longer than a deploy takes.
        let lasting = disagreement(self.timetable.records());
        if let Some(text) = lasting.as_ref().filter(|_| lasting != self.disagreement) {
            tracing::warn!("beat: {text}");
        }
        self.disagreement = lasting;
    }

    /// Prepares the steps' messages, and commits them with their records. It fails if the ledger is lost.
    async fn carry_out(
        &mut self,
        term: &Term,
        ledger: &dyn Ledger,
        mut steps: Vec<Step>,
    ) -> Result<(), Error> {
        for step in &mut steps {
            self.ask(step).await;
        }
        let steps = self.prepare(steps).await;
        let change = |step: &Step| {
            let outgoing = self.ready.get(&step.entry).and_then(|ready| ready.outgoing.clone());
            (self.timetable.change(step), outgoing)
        };
        let changes = steps.iter().map(change).collect();
        let mut ended = Ok(());
        for (step, outcome) in steps.into_iter().zip(term.commit(ledger, changes).await) {
            match outcome {
                Ok(()) => {
                    self.ready.remove(&step.entry).and_then(|ready| ready.afterwards).map(tokio::spawn);
                    self.finish(step);
                }
                Err(error @ Error::Lost(_)) => {
                    // This run's queue may have stalled the connection, so other runs go first after reconnecting.
                    self.timetable.postpone(&step, now());
                    ended = Err(error);
                }
                Err(error) if error.is_recoverable() => self.postpone(&step, error.to_string()),
                Err(error) => {
                    self.ready.remove(&step.entry);
                    let step = self.fail(step, &error.to_string());
                    store(ledger, vec![self.timetable.change(&step)]).await?;
                    self.finish(step);
                }
            }
        }
        ended
    }

    /// Replaces a question to an external schedule by the step that follows from its answer.
    async fn ask(&mut self, step: &mut Step) {
        let Action::Ask(last) = step.action else { return };
        let answer = self.sender.ask(step.entry, last).await;
        if let Err(reason) = &answer {
            tracing::error!("beat: Cannot calculate the next run of {:?}: {reason}", step.record.name);
        }
        *step = self.timetable.answer(step.entry, answer, now());
    }

    /// Returns the steps that can be committed. Those that send have their messages in `ready`.
    async fn prepare(&mut self, steps: Vec<Step>) -> Vec<Step> {
        let mut runs = Vec::new();
        for step in &steps {
            let task_id = if let Action::Send { task_id, .. } = &step.action { Some(task_id) } else { None };
            let is_reusable = |ready: &Ready| Some(&ready.task_id) == task_id && ready.lasts();
            if !self.ready.get(&step.entry).is_some_and(is_reusable) {
                self.ready.remove(&step.entry);
                runs.extend(task_id.map(|task_id| Run { entry: step.entry, task_id: task_id.clone() }));
            }
        }
        let mut outcomes =
            if runs.is_empty() { Vec::new() } else { self.sender.prepare(runs).await }.into_iter();
        let committable = |mut step: Step| {
            let Action::Send { task_id, due } = step.action.clone() else { return Some(step) };
            step.record.late = now().saturating_sub(due);
            if self.ready.contains_key(&step.entry) {
                return Some(step);
            }
            let unanswered = || Prepared::Postponed("the app has not answered".to_owned());
            match outcomes.next().unwrap_or_else(unanswered) {
                Prepared::Ready(outgoing, afterwards) => {
                    let outgoing = outgoing.map(|boxed| *boxed);
                    self.ready.insert(step.entry, Ready { task_id, outgoing, afterwards });
                    Some(step)
                }
                Prepared::Failed(reason) => Some(self.fail(step, &reason)),
                Prepared::Postponed(reason) => {
                    self.postpone(&step, reason);
                    None
                }
            }
        };
        steps.into_iter().filter_map(committable).collect()
    }

    fn finish(&mut self, step: Step) {
        let (name, missed) = (&step.record.name, step.missed);
        match step.action {
            _ if missed == 0 => {}
            Action::Store => tracing::warn!("beat: Skipped {missed} missed run(s) of {name:?}."),
            _ => tracing::warn!("beat: Sent {name:?} once for {} missed runs.", missed + 1),
        }
        self.postponed.remove(&step.entry);
        self.status.show(&step.record);
        self.timetable.finish(step);
    }

    fn fail(&self, step: Step, reason: &str) -> Step {
        tracing::error!("beat: Cannot send {:?}: {reason}", step.record.name);
        self.timetable.fail(step, reason)
    }

    fn postpone(&mut self, step: &Step, reason: String) {
        if self.postponed.get(&step.entry) != Some(&reason) {
            tracing::error!("beat: Cannot send {:?} yet: {reason}. Trying again...", step.record.name);
        }
        self.postponed.insert(step.entry, reason);
        self.status.update(&step.record.name, |entry| entry.is_failing = true);
        self.timetable.postpone(step, now());
    }
}

#[async_trait]
impl Duty for Scheduler {
    async fn perform(&mut self, term: &Arc<Term>, stop: &Stop) -> Result<(), Error> {
        let mut min_pause = Duration::ZERO;
        loop {
            let too_late = async {
                stop.requested().await;
                sleep(SIGN_OFF).await;
            };
            let (ledger, rows) = tokio::select! {
                held = self.hold(term) => held?,
                error = term.ended() => return Err(error),
                () = too_late => return Ok(()),
            };
            let ended = self.take_turn(term, &*ledger, rows, !min_pause.is_zero(), stop).await;
            let has_stopped = stop.is_requested();
            if has_stopped && ended.is_ok() {
                let _ = store(&*ledger, vec![self.timetable.sign_off(now())]).await; // otherwise it times out
            }
            ledger.release().await;
            min_pause = ended?;
            if has_stopped {
                return Ok(());
            }
            // The pause is short even if nothing is due, since only the ledger shows an operator's request for a run.
            // `next_look` is the time at which an entry that was left to a newer version may have to run here again.
            let max_pause = TICK * u32::try_from(self.timetable.versions() - 1).unwrap_or(u32::MAX);
            let next = self.timetable.next_wake().min(self.timetable.next_look());
            let _ = timeout(until(next, now()).min(max_pause).max(min_pause), stop.requested()).await;
        }
    }

    async fn stand_by(&mut self, connection: &dyn Connection, _seat: &str) {
        standby::follow(&mut self.timetable, connection, &self.ledger).await;
    }
}
