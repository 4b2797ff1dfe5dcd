//! Turns a request into an *offer* for the limit store: its message, the keys of its limits, and its rank.

use celeriac_broker::lock::lock;
use celeriac_broker::{Envelope, HeldRow, QueueKind};
use celeriac_limits::{Keys, Limits, Offer, Rule, Source};
use celeriac_protocol::codec::Accept;
use celeriac_protocol::outline::{Outline, Part};
use celeriac_protocol::{EncodedBody, Map};
use uuid::Uuid;

use crate::base::offload;
use crate::broker::topology::is_needed;
use crate::request::{RequestInfo, TaskEntry};
use crate::settings::Settings;
use crate::shared::Consumer;

/// The most headers that get a warning. Senders may use ever new names.
const MAX_NAMED_HEADERS: usize = 100;

pub(crate) enum NoOffer {
    /// The request can never be offered, for this reason.
    Unfit(String),
    /// The Python process that decodes its arguments has failed. A later attempt may succeed.
    NotNow,
}

pub(crate) fn is_limited(task: &TaskEntry, settings: &Settings) -> bool {
    task.task.has_limits() || !settings.disable_rate_limits && task.rate().is_some()
}

/// A task's limit of concurrent runs, and the least microseconds between two starts. 0 means no limit.
pub(crate) fn rule(task: &TaskEntry) -> Rule {
    let (concurrency, interval) =
        task.task.limits.iter().flatten().next().map_or((0, 0), |limits| limits.numbers());
    Rule { concurrency, interval }
}

/// Builds the offer. `publication` is the broker's id of the message, by which the store recognizes a second delivery
/// that is not flagged as redelivered. `row` is the message's row in a PostgreSQL broker, which the store may delete.
pub(crate) async fn offer(
    consumer: &Consumer,
    info: &RequestInfo,
    publication: Option<String>,
    row: Option<HeldRow>,
) -> Result<Offer, NoOffer> {
    let (origin, task) = (&info.origin, &info.limiting_task().name);
    let limits = &info.limiting_task().task.limits;
    // A map obeys the limits of the task that it has `called`. Its one permit for all items cannot limit single calls.
    if info.called.get().is_some()
        && let Some(option) = limits.iter().flatten().find_map(Limits::option_of_single_calls)
    {
        let reason =
            format!("the {option} of {task} cannot hold in map, starmap or chunks; send a group instead");
        return Err(NoOffer::Unfit(reason));
    }
    let mut keys = match limits {
        // A task without limits of the cluster has only the key of its queue and name.
        Ok(None) => Keys::of_source(&origin.queue, task),
        Ok(Some(limits)) if limits.needs_arguments() => {
            let (entry, queue) = (info.task.clone(), origin.queue.clone());
            let keys = with_arguments(consumer, info, move |args, kwargs| match &entry.task.limits {
                Ok(Some(limits)) => limits.keys_of_parts(&queue, args, kwargs),
                _ => Ok(Keys::of_source(&queue, &entry.name)),
            });
            keys.await?
        }
        Ok(Some(limits)) => limits.keys(&origin.queue, &[], &Map::new()).map_err(NoOffer::Unfit)?,
        Err(invalid) => return Err(NoOffer::Unfit(invalid.clone())),
    };
    if let Ok(Some(limits)) = limits {
        let app = consumer.app.recovery.as_ref().map_or("", |settings| &settings.app);
        // `confine` adds the app, the task and the custom headers to a unique key. It returns the headers that it has
        // added by default.
        let headers = [&info.headers.other, &info.headers.stamps];
        warn_of_headers(consumer, task, limits.confine(&mut keys, app, &headers).map_err(NoOffer::Unfit)?);
    }
    let envelope = Envelope {
        message: info.marked_message(), // a header tells the next worker how far the task is announced
        exchange: origin.exchange.clone(),
        routing_key: origin.routing_key.clone(),
        redelivered: origin.redelivered,
        delivery_tag: String::new(),
    };
    let message = envelope
        .encode()
        .map_err(|error| NoOffer::Unfit(format!("its message cannot be stored: {error}")))?;
    // `info.key` identifies a message across its deliveries. Where one of the two ids is missing, a random one serves.
    let delivery = match info.key.zip(publication.and_then(|id| Uuid::try_parse(&id).ok())) {
        Some((key, id)) => format!("{key}{}", id.simple()),
        None => Uuid::new_v4().simple().to_string(),
    };
    // The key cannot tell two equal messages ("twins") apart, so the store does not get it if there are such.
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
        due: info.headers.eta.map(|eta| eta.timestamp_micros() as f64 / 1e6),
        // The next step of a chain may arrive before its predecessor has given up the key.
        parent: info.headers.parent_id.clone(),
        // `consume/admission.rs` sets `overrides` and `follows` if another task turns out to hold the unique key.
        age: 0.0,
        overrides: None,
        follows: None,
        row,
        message: message.into(),
    })
}

/// Warns once of each header that is part of a unique key. One that differs in each call would let all duplicates run.
fn warn_of_headers(consumer: &Consumer, task: &str, headers: Vec<&str>) {
    let Some(limiter) = &consumer.limiter else { return };
    for header in headers {
        let named = &mut *lock(&limiter.named_headers);
        if named.len() < MAX_NAMED_HEADERS && named.insert(header.to_owned()) {
            tracing::warn!(
                "Calls of {task} are no duplicates if their header {header:?} differs. To choose the headers that count, \
                 set unique_headers."
            );
        }
    }
}

/// What `read` makes of the positional and the keyword arguments of a request.
pub(super) async fn with_arguments<T: Send + 'static>(
    consumer: &Consumer,
    info: &RequestInfo,
    read: impl Fn(Part<'_>, Part<'_>) -> Result<T, String> + Clone + Send + Sync + 'static,
) -> Result<T, NoOffer> {
    // Rust tries first, and then the app's serializer in Python (`codec`). In an attempt's nested `Result`, only an
    // outer error leads to that second try. An error of `read` is an inner one if Rust has decoded the whole body.
    let attempt = |body: EncodedBody, accept: Accept| {
        let read = read.clone();
        offload::run(offload::may_be_large(&body), move || {
            let body = Outline::new(&body, &accept).map_err(unreadable)?;
            let [args, kwargs] =
                arguments(&body).ok_or_else(|| unreadable("they are not a list and a dict"))?;
            let outcome = read(args, kwargs).map_err(NoOffer::Unfit);
            if body.is_decoded() { Ok(outcome) } else { outcome.map(Ok) }
        })
    };
    let (body, accept) = (info.plain_body().map_err(unreadable)?, consumer.settings.accept.clone());
    let Some(codec) = consumer.codec.as_deref() else { return attempt(body, accept).await? };
    // `is_needed` says that only the codec reads this content type.
    if !is_needed(codec, &body.content_type)
        && let Ok(outcome) = attempt(body.clone(), accept).await
    {
        return outcome;
    }
    let json = codec.task_as_json(body).await.map_err(unreadable)?.ok_or(NoOffer::NotNow)?;
    attempt(json, Accept::default().for_tasks()).await?
}

fn arguments(body: &Outline) -> Option<[Part<'_>; 2]> {
    let [args, kwargs, _] = body.task()?;
    let is_null = |part: Part<'_>| part.value().is_ok_and(|value| value.is_null());
    ((args.items().is_some() || is_null(args)) && (kwargs.entries().is_some() || is_null(kwargs)))
        .then_some([args, kwargs])
}

fn unreadable(reason: impl std::fmt::Display) -> NoOffer {
    NoOffer::Unfit(format!("its arguments cannot be read: {reason}"))
}

/// The task's rank in the store, where the lowest comes first. It gives the order that the broker's priorities would.
pub(crate) fn rank(consumer: &Consumer, info: &RequestInfo) -> u8 {
    let (transport, priority) = (&consumer.broker.transport, info.properties.priority);
    // As on Redis, every queue has the priorities 0 to 9, and 0 comes first.
    if transport.quirks().has_priority_steps {
        return priority.unwrap_or(0).min(9);
    }
    let queues = consumer.queues.lock();
    let queue = queues.iter().find(|queue| *queue.name() == *info.origin.queue).map(|queue| &queue.queue);
    let highest = queue.filter(|_| transport.capabilities().priorities).and_then(|queue| {
        let declared = queue.arguments.get("x-max-priority").and_then(|max| max.as_i64()?.try_into().ok());
        queue.max_priority.or(declared).or((queue.kind == QueueKind::Quorum).then_some(u8::MAX))
    });
    // As on RabbitMQ, the highest priority comes first, up to the queue's maximum. Without a maximum, all are equal.
    highest.map_or(0, |highest| u8::MAX - priority.unwrap_or(0).min(highest))
}
