//! Keeps unique calls until it is known whether they are duplicates. That depends on their *holder*: the task that has their
//! unique key. The calls stay with the broker meanwhile, and are then offered to the limit store again.
//!
//! The limit store learns of a task's end after the result store. A caller that has seen the result may call again
//! in between, and that call is no duplicate. So the result store is asked about a holder that runs.
//!
//! While a holder's retry waits in the broker, no worker has it, so the holder looks gone to the limit store. So the
//! broker is asked about such a holder.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::oneshot::{self, error::TryRecvError};
use tokio::time::{Instant, sleep, timeout};

use super::offers::Pending;
use crate::shared::Consumer;

/// How long an answer may take. Without one from the result store, the holder counts as ended, so the call runs.
const ANSWER: Duration = Duration::from_secs(20);
/// `rpc://` cannot be asked for a result, so the call waits this long instead: a holder whose caller has got the result
/// frees its key within this time.
const AFTER_REPLY: Duration = Duration::from_secs(1);
/// A call is offered again after half the time that it has waited, within these bounds.
const PAUSES: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(5));

#[derive(Default)]
pub(super) struct Holders {
    /// The calls that wait to be offered again.
    paused: BTreeMap<Instant, Vec<Pending>>,
    /// By the id of a holder.
    questions: BTreeMap<(String, Subject), Question>,
    /// The number of calls in both maps.
    count: usize,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Subject {
    HasEnded,
    /// Whether the holder's retry waits in the broker for its ETA.
    HasCountdown,
}

/// The calls that ask the same about one holder. An answer holds only for calls that came before its question.
#[derive(Default)]
struct Question {
    /// The question that is under way, with its calls.
    open: Option<(oneshot::Receiver<Option<bool>>, Vec<Pending>)>,
    /// The calls that came later, and need a new question.
    next: Vec<Pending>,
}

impl Question {
    /// Takes the calls whose answer has come. That answer is `None` if nobody could tell.
    fn take_answered(&mut self) -> (Option<bool>, Vec<Pending>) {
        match self.open.as_mut().map(|(answer, _)| answer.try_recv()) {
            None | Some(Err(TryRecvError::Empty)) => (None, Vec::new()),
            Some(answer) => (answer.ok().flatten(), self.open.take().unzip().1.unwrap_or_default()),
        }
    }
}

impl Holders {
    pub(super) fn count(&self) -> usize {
        self.count
    }

    pub(super) fn pause(&mut self, call: Pending, now: Instant) {
        self.count += 1;
        self.paused.entry(now + ((now - call.since) / 2).clamp(PAUSES.0, PAUSES.1)).or_default().push(call);
    }

    pub(super) fn ask(&mut self, holder: String, subject: Subject, call: Pending) {
        self.count += 1;
        self.questions.entry((holder, subject)).or_default().next.push(call);
    }

    pub(super) fn wake_at(&self) -> Option<Instant> {
        self.paused.keys().next().copied()
    }

    /// Asks the next questions, and returns the calls that are to be offered again.
    pub(super) fn advance(&mut self, consumer: &Arc<Consumer>, now: Instant) -> Vec<Pending> {
        let (mut due, mut doubtful) = (Vec::new(), Vec::new());
        while let Some(first) = self.paused.first_entry().filter(|first| *first.key() <= now) {
            due.extend(first.remove());
        }
        self.questions.retain(|(holder, subject), question| {
            let (answer, calls) = question.take_answered();
            for mut call in calls {
                match (subject, answer) {
                    // The holder still ran after the call came, so the limit store may count the call as a duplicate.
                    (Subject::HasEnded, Some(false)) => call.offer.follows = Some(holder.clone()),
                    // The holder may have ended before the call came, so it does not make the call a duplicate.
                    (Subject::HasEnded, _) => call.offer.overrides = Some(holder.clone()),
                    // The holder's retry waits in the broker, so the call is a duplicate.
                    (Subject::HasCountdown, Some(true)) => call.scheduled_holder = Some(holder.clone()),
                    (Subject::HasCountdown, _) => {
                        doubtful.push(call);
                        continue;
                    }
                }
                due.push(call);
            }
            if let (None, Some(first)) = (&question.open, question.next.first()) {
                let task = first.offer.source.task.clone();
                let answer = find_out(consumer.clone(), *subject, task, holder.clone());
                question.open = Some((answer, std::mem::take(&mut question.next)));
            }
            question.open.is_some()
        });
        self.count -= due.len() + doubtful.len();
        doubtful.into_iter().for_each(|call| self.pause(call, now));
        due
    }

    pub(super) fn take_all(&mut self) -> impl Iterator<Item = Pending> + use<> {
        let Holders { paused, questions, .. } = std::mem::take(self);
        let asked = questions
            .into_values()
            .flat_map(|one| [one.open.map(|open| open.1).unwrap_or_default(), one.next]);
        paused.into_values().chain(asked).flatten()
    }
}

/// Asks in the background about the holder with this `id`, and wakes the delivery loop when the answer is there.
fn find_out(
    consumer: Arc<Consumer>,
    subject: Subject,
    task: String,
    id: String,
) -> oneshot::Receiver<Option<bool>> {
    let (reply, answer) = oneshot::channel();
    tokio::spawn(async move {
        let _ = reply.send(match subject {
            Subject::HasEnded => has_ended(&consumer, &task, &id).await,
            Subject::HasCountdown => has_countdown(&consumer, &id).await,
        });
        consumer.limiter.iter().for_each(|limiter| limiter.permits.news.notify_one());
    });
    answer
}

async fn has_ended(consumer: &Consumer, task: &str, id: &str) -> Option<bool> {
    if consumer.app.recovery.as_ref().is_some_and(|settings| settings.replies) {
        sleep(AFTER_REPLY).await; // `replies` means that the result store is `rpc://`
    }
    timeout(ANSWER, consumer.pool.backend.has_ended(task, id)).await.ok()?
}

/// Asks the broker for the holder's retry. Only PostgreSQL, whose tasks are `rows`, can answer.
async fn has_countdown(consumer: &Consumer, id: &str) -> Option<bool> {
    let connection = consumer.connection().ok()?;
    timeout(ANSWER, connection.rows()?.has_countdown(id)).await.ok()?.ok()
}
