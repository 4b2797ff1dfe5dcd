//! The greeting of a worker that starts: other workers answer with their clocks and revoked ids.

use std::sync::Arc;
use std::time::Duration;

use celeriac_broker::{Error, Published};
use celeriac_cluster::mingle::{self, Synced};
use celeriac_protocol::control::Request;
use celeriac_protocol::{Map, Message, Value};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout, timeout_at};

use crate::base::wall::now;
use crate::broker::connection::Mailbox;
use crate::broker::topology::decode;
use crate::cluster::question::Question;
use crate::shared::Consumer;

/// How long the other workers have to answer.
pub(super) const TIMEOUT: Duration = Duration::from_secs(1);
/// How much longer late answers are used, by a worker that has started by then.
const LATE: Duration = Duration::from_secs(10);

pub(super) const NOT_ACCEPTED: &str =
    "mingle: the broker did not accept the request; starting without other workers' revoked tasks";
/// The argument of `hello` that only celeriac's workers send.
const OWN: &str = "celeriac";
const WATCHED: &str = "watched";

/// Greets the workers that do not compare their revoked ids with a leader, now that this worker leads. The
/// others compare theirs with this worker.
pub(in crate::cluster) async fn greet(consumer: Arc<Consumer>) {
    let mut late = JoinSet::new();
    match send_hello(&consumer, Some(true), TIMEOUT, &mut late).await {
        Ok(synced) => log_errors(&synced.unwrap_or_default()),
        Err(error) => tracing::debug!("mingle: nobody could be asked: {error}"),
    }
    while late.join_next().await.is_some() {}
}

/// Logs the workers whose answers were invalid.
pub(super) fn log_errors(synced: &Synced) {
    for (node, error) in &synced.errors {
        tracing::error!("mingle: sync with {node} failed: {error}");
    }
}

/// Sends a `hello`, and uses the answers. If no worker can answer, it does not wait. `None` when the broker
/// does not accept the message. `watched` says whether the watchers have answered, if they were asked.
pub(super) async fn send_hello(
    consumer: &Arc<Consumer>,
    watched: Option<bool>,
    patience: Duration,
    late: &mut JoinSet<()>,
) -> Result<Option<Synced>, Error> {
    let question = Question::new();
    let mut mailbox = question.listen(consumer).await?;
    // A broker that is short of memory blocks or refuses publishers. This must not prevent the worker from
    // consuming.
    let published = timeout(TIMEOUT, publish_hello(consumer, &question, watched)).await;
    let ticket = question.ticket;
    let synced = match published {
        Ok(Ok(Published::Accepted)) => {
            let synced = gather(consumer, &mut mailbox, &ticket, patience).await;
            let consumer = consumer.clone();
            // Celery's workers may be busy. Their revoked ids are useful later, too.
            late.spawn(async move {
                gather(&consumer, &mut mailbox, &ticket, LATE).await;
                mailbox.close().await;
            });
            return Ok(Some(synced));
        }
        Ok(Ok(Published::Returned)) => Ok(Some(Synced::default())),
        Ok(Err(error)) if !matches!(error, Error::NotAccepted(_)) => Err(error),
        Ok(Err(_)) | Err(_) => {
            tracing::warn!("{NOT_ACCEPTED}");
            Ok(None)
        }
    };
    mailbox.close().await;
    synced
}

async fn publish_hello(
    consumer: &Consumer,
    question: &Question,
    watched: Option<bool>,
) -> Result<Published, Error> {
    let mut arguments = consumer.revokes.look_at_ids(false, |revoked| {
        revoked.purge(now());
        mingle::hello(consumer.hostname(), revoked, monotonic())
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
    match arguments.get(OWN)?.as_map()?.get(WATCHED)? {
        Value::Bool(watched) => Some(*watched),
        _ => None,
    }
}

/// Whether the sender of a `hello` wants an answer of every worker, as a bootstep that calls `send_hello` does.
pub(crate) fn is_for_all(arguments: &Map) -> bool {
    arguments.get(OWN).and_then(|own| own.as_map()?.get("all")).is_some_and(Value::is_true)
}

/// Uses the answers that arrive in time, one by one: all together may be large.
async fn gather(consumer: &Consumer, mailbox: &mut Mailbox, ticket: &str, time: Duration) -> Synced {
    let mut synced = Synced::default();
    let end = Instant::now() + time;
    // The end is checked as well, because answers may arrive faster than they are read.
    while Instant::now() < end
        && let Ok(Some(delivery)) = timeout_at(end, mailbox.recv()).await
    {
        let headers = &delivery.message.headers;
        if headers.get("ticket").is_none_or(|of| of.as_str() == Some(ticket)) {
            consumer.traffic.received("reply");
            on_reply(consumer, &delivery.message, &mut synced).await;
        }
        if mailbox.done(delivery.tag).await.is_err() {
            break;
        }
    }
    synced
}

async fn on_reply(consumer: &Consumer, message: &Message, synced: &mut Synced) {
    let settings = &consumer.settings.control;
    settings.hear(message);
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
pub(crate) fn monotonic() -> f64 {
    let time = rustix::time::clock_gettime(rustix::time::ClockId::Monotonic);
    time.tv_sec as f64 + time.tv_nsec as f64 / 1e9
}
