//! Asks the judge (`recovery.rs`) about *suspects*, and settles those that do not run. A suspect is a late task that was delivered
//! before, so another worker may still run it, have finished it, or have died with it.

use std::sync::Arc;
use std::time::Duration;

use celeriac_broker::backoff::random;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep, timeout};

use crate::dispatch::{Answer, Fate, Recovery};
use crate::execute::Loss;
use crate::recovery::{Asker, fail_lost};
use crate::request::{Outcome, Request, RequestInfo, with_deaths};
use crate::shared::Consumer;
use crate::shared::recovery_log::RecoveryLog;

/// How long the broker's queue for the judge's answers is kept after the last question.
const LINGER: Duration = Duration::from_secs(10);
/// A task stops waiting for another worker so long before its expiry, because the next question could come too late.
const EXPIRY_MARGIN: Duration = Duration::from_secs(2);
/// The least time that the judge gets to answer, even about an expired task, since that may have finished elsewhere.
const MIN_TIMEOUT: Duration = Duration::from_millis(500);
/// The delay of the first question, in which another worker can record that RabbitMQ's `consumer_timeout` has taken its
/// task. If sends are not confirmed, a suspect waits for no other kind of run. The delay is shorter than the time for
/// which the dispatch machine keeps the suspect's slot free.
const TIMEOUT_NEWS: Duration = Duration::from_millis(400);

struct Question {
    info: Arc<RequestInfo>,
    is_first: bool,
    /// The time until the task expires.
    left: Duration,
    reply: oneshot::Sender<Option<Fate>>,
}

pub(super) struct Suspects {
    consumer: Arc<Consumer>,
    recovery: Recovery,
    max_delay: Duration,
    questions: mpsc::UnboundedSender<Question>,
}

impl Suspects {
    pub(super) fn new(consumer: &Arc<Consumer>, log: &Arc<RecoveryLog>) -> Self {
        // A task whose workers died may not be the cause, so by default it is delayed no longer than with Celery. Its
        // redelivery has taken time too, so it gets only half of the broker's delay. `celeriac_wait_for_first_run` and
        // `celeriac_max_deliveries` lift that limit (`always_waits`).
        let max_delay = match log.settings.policy.always_waits() {
            true => Duration::MAX,
            false => consumer.broker.transport.redelivery_delay() / 2,
        };
        let backoff = log.settings.backoff.min(max_delay);
        let recovery = Recovery { max_deliveries: consumer.settings.max_deliveries, backoff };
        let (questions, asked) = mpsc::unbounded_channel();
        tokio::spawn(answer(log.clone(), recovery, asked));
        Suspects { consumer: consumer.clone(), recovery, max_delay, questions }
    }

    /// Asks what is to become of a suspect. The future yields `None` if the judge does not answer.
    pub(super) fn ask(
        &self,
        info: Arc<RequestInfo>,
        is_first: bool,
    ) -> impl Future<Output = Option<Fate>> + use<> {
        let ((reply, answer), label) = (oneshot::channel(), info.label());
        let now = self.consumer.producer.now();
        let left = info.headers.expires.map_or(Duration::MAX, |at| (at - now).to_std().unwrap_or_default());
        let _ = self.questions.send(Question { info, is_first, left, reply }); // there is no answer then
        async move {
            let fate = answer.await.ok()?;
            if is_first && fate == Some(Fate::Wait) {
                tracing::info!("Task {label} was delivered again: it waits while another worker may run it");
            }
            fate
        }
    }

    /// Settles a suspect that does not run here now. `deaths` counts the workers that have died with it.
    pub(super) fn end(&self, mut request: Box<Request>, fate: Fate) {
        let (label, consumer) = (request.info.label(), self.consumer.clone());
        match fate {
            Fate::Acknowledge => {
                tracing::info!(
                    "Task {label} was delivered again: it has run on another worker, so it is only acknowledged"
                );
                request.end(Outcome::Superseded, &consumer.events);
            }
            // The task returns to its queue as a copy, with its count of deaths and an ETA.
            Fate::Postpone(deaths) => {
                let deaths = deaths.max(request.info.fatal_deliveries());
                let delay = self.recovery.delay(deaths, random()).min(self.max_delay);
                let is_alone = self.recovery.is_alone(deaths); // no other task may run beside it
                tracing::warn!(
                    "Task {label} ran on {deaths} workers that died: it runs again in {} s",
                    delay.as_secs()
                );
                tokio::spawn(async move {
                    let mut headers = with_deaths(&request.info, deaths, is_alone, /* reason */ None);
                    if !delay.is_zero() {
                        headers.eta = Some(consumer.producer.now() + delay);
                    }
                    request.give_back(&consumer.producer, headers).await;
                });
            }
            Fate::Fail(deaths) => drop(tokio::spawn(fail(consumer, request, deaths))),
            Fate::Run | Fate::Wait => {}
        }
    }
}

/// Asks the judge one question at a time, until the [`Suspects`] are dropped.
async fn answer(log: Arc<RecoveryLog>, recovery: Recovery, mut asked: mpsc::UnboundedReceiver<Question>) {
    let (mut asker, mut was_idle) = (Asker::new(log.clone()), true);
    while let Some(question) = timeout(LINGER, asked.recv()).await.transpose() {
        let Ok(Question { info, is_first, left, reply }) = question else {
            asker.rest(); // gives up the queue for answers
            was_idle = true;
            continue;
        };
        // The tasks of one `consumer_timeout` arrive together, so only the first question after a pause is delayed.
        if std::mem::take(&mut was_idle)
            && !log.settings.confirms_sends
            && !log.settings.policy.always_waits()
        {
            sleep(TIMEOUT_NEWS).await;
        }
        let is_last_attempt = info.is_last_attempt(recovery.max_deliveries);
        let asked = Instant::now();
        // `log.may_wait` holds if a setting demands the wait, or if the task could be skipped after it.
        let may_wait = || log.may_wait(&info) && left > asked.elapsed() + EXPIRY_MARGIN;
        let fate = |answer| match recovery.fate(answer, info.fatal_deliveries(), is_last_attempt) {
            Fate::Wait if !may_wait() => Fate::Run,
            fate => fate,
        };
        let answer = asker.ask(&info, left.max(MIN_TIMEOUT), |answer| fate(answer) == Fate::Run).await;
        // A question is repeated only after the answer `Running`, which stays valid for a while if the judge is silent.
        let last_answer = (!is_first && asker.is_last_answer_valid()).then_some(Answer::Running);
        let _ = reply.send(answer.or(last_answer).map(fate));
    }
}

/// Fails a task after its last attempt, as soon as the result store is available, and has its message dead-lettered.
async fn fail(consumer: Arc<Consumer>, mut request: Box<Request>, deaths: u32) {
    let (info, worker) = (request.info.clone(), consumer.hostname());
    let reason = format!("Worker exited prematurely: {deaths} workers have died with this task.");
    let loss = Loss { origin: &info.origin, worker, reason: &reason };
    while !fail_lost(&consumer, info.message(), loss, /* is_whole */ true).await {
        sleep(Duration::from_secs(5)).await;
        if request.is_void() {
            return; // the connection is lost, so the broker delivers the message again
        }
    }
    request.give_back_counted(&consumer.producer, deaths, Some(&reason)).await;
}
