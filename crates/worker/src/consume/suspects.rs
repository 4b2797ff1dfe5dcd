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

/// How long the queue for answers outlasts the last question.
const LINGER: Duration = Duration::from_secs(10);
/// A task waits for another worker only while its expiry is further away than the next question.
const EXPIRY_MARGIN: Duration = Duration::from_secs(2);
/// The time for an answer about a task whose expiry has come. It may have finished elsewhere.
const MIN_TIMEOUT: Duration = Duration::from_millis(500);
/// The first question waits so long, so that a worker can record that `consumer_timeout` has taken its task. Without confirms,
/// no other task is worth waiting for. It is shorter than the time for which other tasks leave the slot free.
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
        // The task may be innocent, so by default it waits no longer than with Celery. Its redelivery has taken time too.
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

    pub(super) fn end(&self, mut request: Box<Request>, fate: Fate) {
        let (label, consumer) = (request.info.label(), self.consumer.clone());
        match fate {
            Fate::Acknowledge => {
                tracing::info!(
                    "Task {label} was delivered again: it has run on another worker, so it is only acknowledged"
                );
                request.end(Outcome::Superseded, &consumer.events);
            }
            Fate::Postpone(deaths) => {
                let deaths = deaths.max(request.info.fatal_deliveries());
                let delay = self.recovery.delay(deaths, random()).min(self.max_delay);
                let is_alone = self.recovery.is_alone(deaths);
                tracing::warn!(
                    "Task {label} ran on {deaths} workers that died: it runs again in {} s",
                    delay.as_secs()
                );
                tokio::spawn(async move {
                    let mut headers = with_deaths(&request.info, deaths, is_alone, None);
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
            asker.rest();
            was_idle = true;
            continue;
        };
        // The tasks of one timeout arrive together.
        if std::mem::take(&mut was_idle)
            && !log.settings.confirms_sends
            && !log.settings.policy.always_waits()
        {
            sleep(TIMEOUT_NEWS).await;
        }
        let is_last_attempt = info.is_last_attempt(recovery.max_deliveries);
        let asked = Instant::now();
        let may_wait = || log.may_wait(&info) && left > asked.elapsed() + EXPIRY_MARGIN;
        let fate = |answer| match recovery.fate(answer, info.fatal_deliveries(), is_last_attempt) {
            Fate::Wait if !may_wait() => Fate::Run,
            fate => fate,
        };
        let answer = asker.ask(&info, left.max(MIN_TIMEOUT), |answer| fate(answer) == Fate::Run).await;
        let last_answer = (!is_first && asker.is_last_answer_valid()).then_some(Answer::Running);
        let _ = reply.send(answer.or(last_answer).map(fate));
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
