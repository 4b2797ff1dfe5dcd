//! Sends Celery's `hello`, the *greeting* of a starting worker. Other workers answer with their clocks and revoked ids.

use std::sync::Arc;
use std::time::Duration;

use celeriac_broker::{Error, Published};
use celeriac_cluster::mingle::{self, Synced};
use celeriac_protocol::control::Request;
use celeriac_protocol::{Map, Message, Revoked, Value};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};

use super::timeouts::{Occasion, TIMEOUT, Timeouts};
use crate::base::wall::now;
use crate::broker::connection::Mailbox;
use crate::broker::topology::decode;
use crate::cluster::question::Question;
use crate::shared::Consumer;

/// How long answers that keep arriving may delay the start.
const LIMIT: Duration = Duration::from_secs(30);
/// How much longer late answers are used, by a worker that has started by then.
const LATE: Duration = Duration::from_secs(10);

pub(super) const NOT_ACCEPTED: &str =
    "mingle: the broker did not accept the request; starting without other workers' revoked tasks";
/// The argument of `hello` that only celeriac's workers send.
const OWN: &str = "celeriac";
const WATCHED: &str = "watched";

pub(super) struct Greeting {
    /// Whether the watchers have answered, if they were asked.
    pub(super) watched: Option<bool>,
    /// The revoked ids that the others may lack; `None` for all that this worker knows.
    pub(super) news: Option<Revoked>,
}

/// Greets the workers that do not compare their revoked ids with a leader, such as Celery's. A new leader calls this.
/// `watched` tells the workers that follow a leader not to answer.
pub(in crate::cluster) async fn greet(consumer: Arc<Consumer>) {
    let mut late = JoinSet::new();
    let greeting = Greeting { watched: Some(true), news: Some(Revoked::default()) };
    match send_hello(&consumer, greeting, Occasion::Start, &mut late).await {
        Ok(synced) => log_errors(&synced.unwrap_or_default()),
        Err(error) => tracing::debug!("mingle: nobody could be asked: {error}"),
    }
    while late.join_next().await.is_some() {}
}

pub(super) fn log_errors(synced: &Synced) {
    for (node, error) in &synced.errors {
        tracing::error!("mingle: sync with {node} failed: {error}");
    }
}

/// Sends a `hello`, and merges the answers. If no worker can answer, it does not wait. `None` when the broker does not
/// accept the message. A task in `late` goes on reading answers for [`LATE`].
pub(super) async fn send_hello(
    consumer: &Arc<Consumer>,
    greeting: Greeting,
    occasion: Occasion,
    late: &mut JoinSet<()>,
) -> Result<Option<Synced>, Error> {
    let (question, begun) = (Question::new(), Instant::now());
    let mut mailbox = question.listen(consumer).await?;
    let timeouts = Timeouts { occasion, lag: begun.elapsed() };
    let published = timeouts.confirmation(consumer, publish_hello(consumer, &question, greeting)).await;
    let ticket = question.ticket;
    let synced = match published {
        Ok(Published::Accepted) => {
            let synced = gather(consumer, &mut mailbox, &ticket, timeouts.for_answer()).await;
            let consumer = consumer.clone();
            // Celery's workers may be busy. Their revoked ids are useful later, too.
            late.spawn(async move {
                gather(&consumer, &mut mailbox, &ticket, LATE).await;
                mailbox.close().await;
            });
            return Ok(Some(synced));
        }
        Ok(Published::Returned) => Ok(Some(Synced::default())), // no queue has received it
        Err(Error::NotAccepted(_)) => {
            tracing::warn!("{NOT_ACCEPTED}");
            Ok(None)
        }
        Err(error) => Err(error),
    };
    mailbox.close().await;
    synced
}

async fn publish_hello(
    consumer: &Consumer,
    question: &Question,
    Greeting { watched, news }: Greeting,
) -> Result<Published, Error> {
    let mut arguments = consumer.revokes.look_at_ids(/* changes */ false, |revoked| {
        revoked.purge(now());
        // Celery expects a monotonic time for each id. This host's clock is the best guess of the other workers'.
        mingle::hello(consumer.hostname(), news.as_ref().unwrap_or(revoked), monotonic())
    });
    if let Some(watched) = watched {
        // Celery's workers ignore unknown arguments.
        arguments.insert(OWN, Map::from_iter([(WATCHED, Value::from(watched))]));
    }
    let request = Request { method: "hello".to_owned(), arguments, ..Request::default() };
    let published = question.send(consumer, request, TIMEOUT).await?;
    consumer.traffic.sent("hello");
    Ok(published)
}

/// Whether the watchers have answered the sender of a `hello`. `None` if the sender does not know of
/// watchers.
pub(crate) fn watched(arguments: &Map) -> Option<bool> {
    arguments.get(OWN)?.as_map()?.get(WATCHED)?.as_bool()
}

/// Whether the sender of a `hello` wants an answer of every worker, as a bootstep that calls `send_hello` does.
pub(crate) fn is_for_all(arguments: &Map) -> bool {
    arguments.get(OWN).and_then(|own| own.as_map()?.get("all")).is_some_and(Value::is_true)
}

/// Merges the answers one by one, since all together may be large. Like kombu, it stops when no answer has come for the
/// time `silence` (`kombu/pidbox.py`, `_collect`).
async fn gather(consumer: &Consumer, mailbox: &mut Mailbox, ticket: &str, silence: Duration) -> Synced {
    let mut synced = Synced::default();
    let (mut deadline, end) = (Instant::now() + silence, Instant::now() + LIMIT.max(silence));
    while let Ok(Some(delivery)) = timeout_at(deadline, mailbox.recv()).await {
        let headers = &delivery.message.headers;
        if headers.get("ticket").is_none_or(|of| of.as_str() == Some(ticket)) {
            consumer.traffic.received("reply");
            on_reply(consumer, &delivery.message, &mut synced).await;
            deadline = Instant::now() + silence;
        }
        // Replies are acknowledged promptly. Otherwise a short `consumer_timeout` would make RabbitMQ close the
        // connection, and the worker would mingle again.
        if mailbox.done_with_waiting(delivery.tag).await.is_err() {
            break;
        }
        if Instant::now() >= end {
            tracing::warn!("mingle: answers are still arriving after {LIMIT:?}; not waiting for the rest");
            break;
        }
    }
    synced
}

async fn on_reply(consumer: &Consumer, message: &Message, synced: &mut Synced) {
    let settings = &consumer.settings.control;
    settings.hear(message); // advances the logical clock
    let replies =
        match decode(consumer.codec.as_deref(), message, &settings.accept).await.map(|(body, _)| body) {
            Ok(Value::Map(replies)) => replies,
            Ok(_) => return tracing::error!("mingle: a reply is not a dict"),
            Err(error) => return tracing::error!("mingle: cannot decode a reply: {error}"),
        };
    let replies = replies.into_iter().map(|(node, value)| {
        tracing::debug!("mingle: processing reply from {node}");
        (node.into_owned(), value)
    });
    let (hostname, clock) = (consumer.hostname(), consumer.clock());
    consumer.revokes.change_ids(|revoked| mingle::sync(synced, hostname, replies, clock, revoked, now()));
}

/// The monotonic clock of this host in seconds, like Python's `time.monotonic()`.
fn monotonic() -> f64 {
    let time = rustix::time::clock_gettime(rustix::time::ClockId::Monotonic);
    time.tv_sec as f64 + time.tv_nsec as f64 / 1e9
}
