//! Makes the keys of a request, and its form in the store.

use celeriac_broker::{Envelope, QueueKind};
use celeriac_limits::{Keys, Offer, Rule, Source};
use celeriac_protocol::codec::Foreign;
use celeriac_protocol::{EncodedBody, Map, Value};
use uuid::Uuid;

use crate::base::offload;
use crate::broker::topology::is_needed;
use crate::request::{RequestInfo, TaskEntry};
use crate::settings::Settings;
use crate::worker::consumer::Consumer;

/// Why a request cannot be offered.
pub(crate) enum NoOffer {
    /// It never can, for this reason.
    Unfit(String),
    /// The process that decodes it has failed.
    NotNow,
}

/// Whether the calls of a task wait for a limit.
pub(crate) fn is_limited(task: &TaskEntry, settings: &Settings) -> bool {
    !matches!(task.task.limits, Ok(None)) || !settings.disable_rate_limits && task.rate().is_some()
}

/// The numbers of a task's limits.
pub(crate) fn rule(task: &TaskEntry) -> Rule {
    let (concurrency, interval) =
        task.task.limits.iter().flatten().next().map_or((0, 0), |limits| limits.numbers());
    Rule { concurrency, interval }
}

/// By its `publication`, the store knows a message that a broker delivers again as new.
pub(crate) async fn offer(
    consumer: &Consumer,
    info: &RequestInfo,
    publication: Option<String>,
) -> Result<Offer, NoOffer> {
    let (origin, task) = (&info.origin, &info.task.name);
    let keys = match &info.task.task.limits {
        Ok(None) => Keys::of_source(&origin.queue, task),
        Ok(Some(limits)) => {
            let (args, kwargs) =
                if limits.needs_arguments() { arguments(consumer, info).await? } else { Default::default() };
            limits.keys(&origin.queue, &args, &kwargs).map_err(NoOffer::Unfit)?
        }
        Err(invalid) => return Err(NoOffer::Unfit(invalid.clone())),
    };
    let envelope = Envelope {
        message: info.marked_message(),
        exchange: origin.exchange.clone(),
        routing_key: origin.routing_key.clone(),
        redelivered: origin.redelivered,
        delivery_tag: String::new(),
    };
    let message = envelope
        .encode()
        .map_err(|error| NoOffer::Unfit(format!("its message cannot be stored: {error}")))?;
    let delivery = match info.key.zip(publication.and_then(|id| Uuid::try_parse(&id).ok())) {
        Some((key, id)) => format!("{key}{}", id.simple()),
        None => Uuid::new_v4().simple().to_string(),
    };
    // Of two equal messages, nobody knows which has come again.
    let key = info.key.filter(|key| !consumer.requests.acknowledged.has_twins(*key));
    Ok(Offer {
        id: key.map_or_else(|| delivery.clone(), |key| key.to_string()),
        delivery,
        is_redelivered: origin.redelivered,
        task_id: info.headers.id.clone(),
        source: Source { queue: origin.queue.to_string(), task: task.clone(), tag: None },
        keys,
        rank: rank(consumer, info),
        expires_in: info.headers.expires.map(|expires| (expires - consumer.producer.now()).as_seconds_f64()),
        // The next step of a chain may arrive before its predecessor has given up the key.
        parent: info.headers.parent_id.clone(),
        age: 0.0,
        overrides: None,
        follows: None,
        message: message.into(),
    })
}

pub(super) async fn arguments(consumer: &Consumer, info: &RequestInfo) -> Result<(Vec<Value>, Map), NoOffer> {
    let unreadable = |error: String| NoOffer::Unfit(format!("its arguments cannot be read: {error}"));
    let codec = consumer.codec.as_deref();
    if !codec.is_some_and(|codec| is_needed(codec, &info.body.content_type)) {
        let accept = consumer.settings.accept.with_foreign(Foreign::Keep);
        match offload::decode(&info.body, &accept, EncodedBody::decode_lazily).await {
            Ok(body) => return Ok((body.args, body.kwargs)),
            Err(error) if codec.is_none() => return Err(unreadable(error.to_string())),
            // The app's serializer may read more than Rust's.
            Err(_) => {}
        }
    }
    let Some(codec) = codec else { return Err(NoOffer::NotNow) };
    codec.task_arguments(info.body.clone()).await.map_err(unreadable)?.ok_or(NoOffer::NotNow)
}

/// The priority as the broker orders by it, lowest first.
pub(crate) fn rank(consumer: &Consumer, info: &RequestInfo) -> u8 {
    let (transport, priority) = (&consumer.broker.transport, info.properties.priority);
    if transport.name() == "redis" {
        return priority.unwrap_or(0).min(9);
    }
    let queues = consumer.queues.lock();
    let queue = queues.iter().find(|queue| *queue.name() == *info.origin.queue).map(|queue| &queue.queue);
    let highest = queue.filter(|_| transport.capabilities().priorities).and_then(|queue| {
        let declared = queue.arguments.get("x-max-priority").and_then(|max| max.as_i64()?.try_into().ok());
        queue.max_priority.or(declared).or((queue.kind == QueueKind::Quorum).then_some(u8::MAX))
    });
    highest.map_or(0, |highest| u8::MAX - priority.unwrap_or(0).min(highest))
}
