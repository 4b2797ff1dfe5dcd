//! Shows the requests of a worker, and answers `hello`.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use celeriac_cluster::mingle;
use celeriac_protocol::codec::{Foreign, Serializer};
use celeriac_protocol::outline::Outline;
use celeriac_protocol::{Map, Value, time};

use super::arguments::{Arguments, cut, maybe_list};
use super::error::{Answer, CommandError};
use crate::base::offload::may_be_large;
use crate::base::wall::now;
use crate::cluster::watched;
use crate::request::{RequestInfo, Stage};
use crate::shared::Consumer;

/// The most bytes of bodies that are decoded for one answer. Further tasks show their `argsrepr` and `kwargsrepr`.
const MAX_BODY_BYTES: usize = 16 << 20;
/// The priority of all scheduled tasks (`celery/worker/strategy.py`).
const PRIORITY: i64 = 6;

/// Answers a starting worker's `hello` with the revoked ids and the clock.
pub(super) fn hello(consumer: &Arc<Consumer>, arguments: Arguments) -> Answer {
    let arguments = arguments.rest();
    learn_from_hello(consumer, &arguments)?;
    let hostname = consumer.hostname();
    let answer = consumer.revokes.look_at_ids(/* changes */ false, |ids| {
        mingle::answer(hostname, &arguments, consumer.clock(), ids, now())
    });
    let Some(reply) = answer.map_err(|error| CommandError::Argument(error.to_string()))? else {
        return Ok(Value::Null);
    };
    tracing::info!("sync with {}", cut(from_node(&arguments)));
    Ok(reply)
}

/// Adds the revoked ids that a starting worker sends with its `hello`. A worker that does not answer does only this.
pub(super) fn learn_from_hello(consumer: &Consumer, arguments: &Map) -> Result<(), CommandError> {
    // If the watchers have answered the sender (`watched`), and this worker gossips by watchers too (`standing`),
    // gossip brings the ids here with their true age. The `hello` would make them look new.
    if watched(arguments) == Some(true) && consumer.cluster.standing().is_some() {
        return Ok(());
    }
    let hostname = consumer.hostname();
    let heard = consumer.revokes.change_ids(|ids| mingle::hear(hostname, arguments, ids, now()));
    if let Some(error) = heard.map_err(|error| CommandError::Argument(error.to_string()))? {
        consumer.counters.invalid_control.count();
        tracing::error!("cannot merge the revoked tasks of {}: {error}", cut(from_node(arguments)));
    }
    Ok(())
}

fn from_node(arguments: &Map) -> &str {
    arguments.get("from_node").and_then(Value::as_str).unwrap_or_default()
}

pub(super) fn active(consumer: &Arc<Consumer>, mut arguments: Arguments) -> Answer {
    let mut budget = if arguments.flag("safe") { 0 } else { MAX_BODY_BYTES }; // `safe` shows only reprs
    let active = consumer.requests.at(Stage::Active);
    Ok(Value::List(active.iter().map(|info| describe(consumer, info, &mut budget)).collect()))
}

pub(super) fn reserved(consumer: &Arc<Consumer>, _: Arguments) -> Answer {
    let mut budget = MAX_BODY_BYTES;
    let reserved = consumer.requests.at(Stage::Reserved);
    Ok(Value::List(reserved.iter().map(|info| describe(consumer, info, &mut budget)).collect()))
}

pub(super) fn scheduled(consumer: &Arc<Consumer>, _: Arguments) -> Answer {
    let mut budget = MAX_BODY_BYTES;
    let mut scheduled = consumer.requests.at(Stage::Scheduled);
    scheduled.sort_by_key(|info| info.headers.eta);
    let entry = |info: &Arc<RequestInfo>| {
        Map::from_iter([
            ("eta", Value::from(info.headers.eta.map(time::iso))),
            ("priority", PRIORITY.into()),
            ("request", describe(consumer, info, &mut budget)),
        ])
        .into()
    };
    Ok(Value::List(scheduled.iter().map(entry).collect()))
}

pub(super) fn query_task(consumer: &Arc<Consumer>, mut arguments: Arguments) -> Answer {
    let ids = arguments.take("ids");
    if ids.is_null() {
        return Err(CommandError::Argument("'NoneType' object is not iterable".to_owned()));
    }
    let mut budget = MAX_BODY_BYTES;
    let ids = maybe_list(ids);
    let found = ids.iter().filter_map(|id| consumer.requests.find(&id.to_name()?));
    let described = found.map(|info| {
        // Celery reports the state `scheduled` since 5.7.
        let state = match info.progress.stage() {
            Stage::Active => "active",
            Stage::Reserved => "reserved",
            Stage::Scheduled => "scheduled",
        };
        let described = describe(consumer, &info, &mut budget);
        (info.headers.id.clone(), Value::List(vec![state.into(), described]))
    });
    Ok(described.collect::<Map>().into())
}

/// The `args` and `kwargs` in a body; `None` if it exceeds the budget or is invalid. Those of a large JSON body are
/// copied as text if the answer is JSON too.
fn arguments_of(consumer: &Consumer, info: &RequestInfo, budget: &mut usize) -> Option<(Value, Value)> {
    *budget = budget.checked_sub(info.size().max(1))?;
    let (body, is_json) = (info.plain_body().ok()?, consumer.settings.control.serializer == Serializer::Json);
    // Values that only Python can represent are passed on as JSON text, which needs an answer in JSON.
    let mut accept =
        consumer.settings.accept.with_foreign(if is_json { Foreign::Keep } else { Foreign::Refuse });
    accept.max_size = accept.max_size.min(MAX_BODY_BYTES);
    if is_json && body.content_type == Serializer::Json.content_type() && may_be_large(&body) {
        let outline = Outline::new(&body, &accept).ok()?;
        let [args, kwargs, _] = outline.task()?;
        if !outline.is_decoded() {
            return args.to_verbatim().zip(kwargs.to_verbatim());
        }
    }
    body.decode(&accept).ok().map(|body| (body.args.into(), body.kwargs.into()))
}

/// Describes a request (`celery/worker/request.py`, `info`). The size of its body is subtracted from `budget`. If that
/// is too small, or the body cannot be decoded, the arguments are shown as their caller formatted them.
fn describe(consumer: &Consumer, info: &RequestInfo, budget: &mut usize) -> Value {
    let headers = &info.headers;
    let (args, kwargs) = arguments_of(consumer, info, budget).unwrap_or_else(|| {
        let shown = |text: &Option<String>| Value::from(text.as_deref().unwrap_or_default());
        (shown(&headers.argsrepr), shown(&headers.kwargsrepr))
    });
    let started = info.progress.started();
    let origin = &info.origin;
    let delivery_info = Map::from_iter([
        ("exchange", Value::from(origin.exchange.as_str())),
        ("routing_key", origin.routing_key.as_str().into()),
        ("priority", info.properties.priority.map(i32::from).into()),
        ("redelivered", origin.redelivered.into()),
    ]);
    let mut described = Map::from_iter([
        ("id", Value::from(headers.id.as_str())),
        ("name", headers.name().into()),
        ("args", args),
        ("kwargs", kwargs),
        ("type", headers.task.as_str().into()),
        ("hostname", consumer.hostname().into()),
        ("time_start", started.into()),
        ("acknowledged", info.progress.acknowledged.load(Ordering::Relaxed).into()),
        ("delivery_info", delivery_info.into()),
        ("worker_pid", info.progress.pid().into()),
    ]);
    if let Some(reason) = info.progress.waits_for().filter(|_| info.progress.stage() == Stage::Reserved) {
        described.insert("celeriac", Map::from_iter([("waits_for", Value::from(reason))]));
    }
    described.into()
}
