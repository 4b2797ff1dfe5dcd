//! Looks for another call with the id of a lost task. Its caller would take the failure for its own.
//!
//! Remote control finds those that Celery's workers hold too. Nobody can look into a queue, so an id that the app has
//! chosen counts as unused only while its queue is empty.

use std::time::Duration;

use celeriac_broker::Error;
use celeriac_protocol::control::Request;
use celeriac_protocol::{Map, Value};
use tokio::time::timeout;
use uuid::{Uuid, Version};

use crate::broker::connection::Mailbox;
use crate::broker::topology::decode;
use crate::cluster::Question;
use crate::shared::Consumer;

/// How long workers have to answer, and how long the whole search may take.
const REPLIES: Duration = Duration::from_secs(2);
const TIMEOUT: Duration = Duration::from_secs(10);

/// Whether an id has another run.
pub(super) enum OtherRun {
    None,
    /// A worker holds one.
    Held,
    /// One may wait in the queue.
    MayWait,
    /// The workers cannot be asked.
    Unknown,
}

/// After an error, a later search may succeed.
pub(super) async fn find(consumer: &Consumer, id: &str, queue: Option<&str>) -> Result<OtherRun, Error> {
    let found = timeout(TIMEOUT, search(consumer, id, queue)).await;
    found.unwrap_or_else(|_| Err(Error::Lost(format!("no answer in {TIMEOUT:?}"))))
}

async fn search(consumer: &Consumer, id: &str, queue: Option<&str>) -> Result<OtherRun, Error> {
    let version = Uuid::try_parse(id).ok().and_then(|id| id.get_version());
    let is_chosen = !matches!(version, Some(Version::Random | Version::SortRand));
    // A message may leave the queue for a worker that has answered already, or arrive meanwhile.
    let was_waiting = is_chosen && may_have_messages(consumer, queue).await?;
    let is_held = match consumer.settings.enable_remote_control {
        true => unless_refused(ask_workers(consumer, id, is_chosen && !was_waiting).await)?,
        false => None,
    };
    let may_wait = was_waiting || is_chosen && may_have_messages(consumer, queue).await?;
    Ok(match is_held {
        _ if consumer.requests.find(id).is_some() => OtherRun::Held,
        Some(true) => OtherRun::Held,
        None if is_chosen => OtherRun::Unknown,
        _ if may_wait => OtherRun::MayWait,
        _ => OtherRun::None,
    })
}

async fn may_have_messages(consumer: &Consumer, queue: Option<&str>) -> Result<bool, Error> {
    let Some(queue) = queue else { return Ok(false) };
    match consumer.connection()?.queue_len(queue).await {
        Err(Error::NotFound(_)) => Ok(false),
        length => Ok(unless_refused(length)? != Some(0)),
    }
}

fn unless_refused<T>(outcome: Result<T, Error>) -> Result<Option<T>, Error> {
    outcome.map(Some).or_else(|error| if error.is_recoverable() { Err(error) } else { Ok(None) })
}

/// Before Celery 5.7, `query_task` misses countdowns. Their list may be long, so it is asked for only `with_countdowns`.
async fn ask_workers(consumer: &Consumer, id: &str, with_countdowns: bool) -> Result<bool, Error> {
    let question = Question::new();
    let mut mailbox = question.listen(consumer).await?;
    let send = |method: &str, arguments| {
        question.send(
            consumer,
            Request { method: method.to_owned(), arguments, ..Request::default() },
            REPLIES,
        )
    };
    let is_held = async {
        send("query_task", Map::from_iter([("ids", Value::List(vec![id.into()]))])).await?;
        if with_countdowns {
            send("scheduled", Map::default()).await?;
        }
        Ok(timeout(REPLIES, until_named(consumer, &mut mailbox, id)).await.ok().transpose()?.is_some())
    };
    let is_held = is_held.await;
    mailbox.close().await;
    is_held
}

/// Reads replies until one names the id.
async fn until_named(consumer: &Consumer, mailbox: &mut Mailbox, id: &str) -> Result<(), Error> {
    while let Some(delivery) = mailbox.recv().await {
        let body =
            decode(consumer.codec.as_deref(), &delivery.message, &consumer.settings.control.accept).await;
        let _ = mailbox.done(delivery.tag).await; // a lost mailbox ends
        let by_worker = body.as_ref().ok().and_then(|(body, _)| body.as_map());
        if by_worker.is_some_and(|replies| replies.iter().any(|(_, reply)| names(reply, id))) {
            return Ok(());
        }
    }
    Err(Error::Lost("the queue for replies is gone".to_owned()))
}

fn names(reply: &Value, id: &str) -> bool {
    match reply {
        Value::List(countdowns) => countdowns
            .iter()
            .filter_map(|countdown| countdown.as_map()?.get("request")?.as_map()?.get("id")?.as_str())
            .any(|other| other == id),
        tasks => tasks.as_map().is_some_and(|tasks| tasks.get(id).is_some()),
    }
}
