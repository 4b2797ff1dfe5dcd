//! Asks the judge whether another worker has run a redelivered task. The question goes to the recovery log, where it is
//! also the *record* that this worker runs the task. So the start counts even if the task kills the worker at once.

use std::sync::Arc;
use std::time::Duration;

use celeriac_broker::{Error, Event, Inbox, Prefetch, Session, Subscription};
use tokio::time::{Instant, timeout};
use uuid::Uuid;

use crate::dispatch::Answer;
use crate::request::RequestInfo;
use crate::settings::recovery::RecoverySettings;
use crate::shared::recovery_log::RecoveryLog;
use crate::shared::recovery_log::entry::{Entry, MISSED, State};
use crate::shared::recovery_log::records::RENEWAL;

/// With `celeriac_wait_for_first_run`: how long a question waits for its answer, and how long an answer holds. Without
/// it, both are [`MISSED`], the time of three missed heartbeats.
const TIMEOUT: Duration = Duration::from_secs(10);
const VALIDITY: Duration = Duration::from_secs(120);
/// After a question that has failed and taken longer than `SLOW`, none is asked for `PAUSE`.
const PAUSE: Duration = Duration::from_secs(60);
const SLOW: Duration = Duration::from_secs(2);
/// How often a worker that waits checks that the log has a judge.
const CHECK: Duration = Duration::from_millis(200);

/// Asks one question at a time.
pub(crate) struct Asker {
    log: Arc<RecoveryLog>,
    answers: Option<Answers>,
    /// The time of the last answer, and the start of the pause.
    answered: Option<Instant>,
    paused: Option<Instant>,
}

/// The queue for answers, which ends with its session.
struct Answers {
    queue: String,
    inbox: Inbox,
    _session: Arc<dyn Session>,
}

impl Asker {
    pub(crate) fn new(log: Arc<RecoveryLog>) -> Self {
        Asker { log, answers: None, answered: None, paused: None }
    }

    /// Gives up the queue for answers until the next question.
    pub(crate) fn rest(&mut self) {
        self.answers = None;
    }

    /// Whether a task that has run elsewhere goes on waiting without a new answer.
    pub(crate) fn is_last_answer_valid(&self) -> bool {
        let limit = if self.log.settings.policy.waits_for_first_run { VALIDITY } else { MISSED };
        self.answered.is_some_and(|at| at.elapsed() < limit)
    }

    /// Returns the judge's answer, or `None` if none comes within `limit`. `runs` says whether the task starts after an
    /// answer. If it does not, its record is closed again.
    pub(crate) async fn ask(
        &mut self,
        info: &Arc<RequestInfo>,
        limit: Duration,
        runs: impl Fn(Answer) -> bool,
    ) -> Option<Answer> {
        if self.log.is_denied() || self.paused.is_some_and(|at| at.elapsed() < PAUSE) {
            return None;
        }
        let limit = limit.min(if self.log.settings.policy.waits_for_first_run { TIMEOUT } else { MISSED });
        // The question is the first write of the record, so the reporter writes it again only after `RENEWAL`.
        let (serial, asked) = (self.log.records().open(info.clone(), Some(RENEWAL)), Instant::now());
        self.log.has_tasks.notify_one();
        let answer = match timeout(limit, self.exchange(serial, info)).await {
            Ok(Ok(answer)) => answer,
            Ok(Err(error)) => {
                self.log.notice(&error); // after a lasting error, `is_denied` pauses all use of the log
                None
            }
            Err(_) => {
                tracing::warn!("No worker has said in {limit:.0?} whether {} has run before", info.label());
                None
            }
        };
        if answer.is_some() {
            self.answered = Some(Instant::now());
        } else if info.progress.end().is_none() {
            // The task still waits, so the question has failed. The next one gets a new queue for answers.
            (self.answers, self.paused) = (None, (asked.elapsed() > SLOW).then(Instant::now));
        }
        if !answer.is_some_and(runs) {
            self.log.records().close(serial);
        }
        answer
    }

    /// `None` if the task has returned to its queue meanwhile. That closes its record, so no answer may come.
    async fn exchange(&mut self, serial: u64, info: &RequestInfo) -> Result<Option<Answer>, Error> {
        let (log, lost) = (&*self.log, || Error::Lost("the queue for answers is gone".to_owned()));
        let answers = match self.answers.take().filter(|answers| answers.inbox.is_empty()) {
            Some(answers) => answers,
            None => Answers::open(log).await?,
        };
        let answers = self.answers.insert(answers);
        let question = log.record(serial, State::Open, info, Some(&answers.queue)).ok_or_else(lost)?;
        log.write(&question).await?;
        while info.progress.end().is_none() {
            log.wanted.notify_one(); // makes this worker the judge if there is none
            match timeout(CHECK, answers.inbox.recv()).await {
                Ok(Some(Event::Delivery(delivery))) => {
                    if let Ok(Entry::Answer { serial: asked, answer }) = log.read(&delivery.message).await
                        && asked == serial
                    {
                        return Ok(Some(answer));
                    }
                }
                Ok(_) => return Err(lost()),
                Err(_) => {}
            }
        }
        Ok(None)
    }
}

impl Answers {
    async fn open(log: &RecoveryLog) -> Result<Self, Error> {
        let connection = log.broker.current()?;
        let mut topology = RecoverySettings::answers(&Uuid::new_v4().to_string());
        connection.declare(&topology).await?;
        let queue = topology.queues.swap_remove(0).name;
        let (session, inbox) = connection.open_session(Prefetch::Unlimited).await?;
        session.subscribe(&Subscription { no_ack: true, ..Subscription::new(&queue) }).await?;
        Ok(Answers { queue, inbox, _session: session })
    }
}
