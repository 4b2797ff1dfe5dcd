//! Revokes and terminates tasks.

use std::collections::HashSet;
use std::sync::Arc;

use celeriac_protocol::{Map, Value, repr};

use super::arguments::{Arguments, cut, maybe_list, no_attribute, type_name};
use super::error::{Answer, CommandError, invalid, ok, other};
use super::signal::signum;
use crate::request::revokes::items;
use crate::request::{RequestInfo, Stage};
use crate::shared::Consumer;

/// The most stamps that one request may revoke.
const STAMPS: usize = 1000;
/// The most ids in a log line or an answer.
const SHOWN: usize = 1000;

pub(super) fn revoked(consumer: &Arc<Consumer>, _: Arguments) -> Answer {
    let mut ids = consumer.revokes.ids();
    ids.purge(consumer.revokes.now());
    Ok(Value::List(ids.iter().map(|(id, _)| id.into()).collect()))
}

pub(super) fn revoke(consumer: &Arc<Consumer>, mut arguments: Arguments) -> Answer {
    let ids = ids(arguments.take("task_id"))?;
    let terminate = arguments.flag("terminate");
    revoke_ids(consumer, ids, terminate.then(|| arguments.take("signal")))
}

pub(super) fn terminate(consumer: &Arc<Consumer>, mut arguments: Arguments) -> Answer {
    let ids = ids(arguments.take("task_id"))?;
    revoke_ids(consumer, ids, Some(arguments.take("signal")))
}

/// Revokes tasks, and with a `signal` also terminates them. As in Celery, an invalid signal is reported only after the
/// tasks were revoked.
fn revoke_ids(consumer: &Arc<Consumer>, ids: Vec<String>, signal: Option<Value>) -> Answer {
    consumer.revokes.revoke(&ids);
    let signal = signal.map(|signal| signum(&signal)).transpose();
    // The state `REVOKED` is stored here, except for a running task that is terminated: the executor stores that one.
    let terminates = matches!(signal, Ok(Some(_)));
    let stores_itself =
        |info: Arc<RequestInfo>| info.progress.stage() == Stage::Active && info.policy.store_errors;
    let is_stored_by_executor =
        |id: &str| terminates && consumer.requests.find(id).is_some_and(stores_itself);
    let to_store = ids.iter().filter(|id| !is_stored_by_executor(id)).cloned().collect();
    let backend = consumer.pool.backend.clone();
    consumer.revoked_results.store(to_store, move |ids, is_late| {
        let backend = backend.clone();
        async move { backend.mark_revoked(ids, is_late).await }
    });

    let Some(signal) = signal? else {
        tracing::info!("Tasks flagged as revoked: {}", joined(&ids, str::to_owned));
        let shown = if ids.is_empty() {
            "set()".to_owned()
        } else {
            format!("{{{}}}", joined(&ids, |id| repr::value(&id.into())))
        };
        return ok(format!("tasks {shown} flagged as revoked"));
    };
    let mut terminated = Vec::new();
    for info in ids.iter().filter_map(|id| consumer.requests.find(id)) {
        tracing::info!("Terminating {} ({signal})", info.headers.id);
        consumer.pool.executor.terminate(&info, signal);
        terminated.push(info.headers.id.clone());
    }
    if terminated.is_empty() {
        return ok("terminate: tasks unknown");
    }
    ok(format!("terminate: {}", joined(&terminated, str::to_owned)))
}

pub(super) fn revoke_by_stamped_headers(consumer: &Arc<Consumer>, mut arguments: Arguments) -> Answer {
    let signal = signum(&arguments.take("signal"))?;
    let headers = valid_stamps(arguments.take("headers"))?;
    for (header, stamps) in headers.iter() {
        consumer.revokes.add_stamp(header, items(stamps));
    }
    let shown = repr::value(&Value::Map(headers.clone()));
    if !arguments.flag("terminate") {
        return ok(format!("headers {shown} flagged as revoked, but not terminated"));
    }
    // The stamps that have matched, by header, in the order of their first match.
    let mut terminated: Vec<(&str, Vec<&Value>)> = Vec::new();
    for info in consumer.requests.at(Stage::Active) {
        for (header, stamps) in headers.iter() {
            let carried = info.headers.stamps.get(header).map(items).unwrap_or_default();
            let found: Vec<_> = items(stamps).iter().filter(|stamp| carried.contains(stamp)).collect();
            if !found.is_empty() {
                consumer.pool.executor.terminate(&info, signal);
            }
            for stamp in found {
                match terminated.iter_mut().find(|(known, _)| *known == header) {
                    Some((_, known)) if known.contains(&stamp) => {}
                    Some((_, known)) => known.push(stamp),
                    None => terminated.push((header, vec![stamp])),
                }
            }
        }
    }
    if terminated.is_empty() {
        return ok(format!("headers {shown} were not terminated"));
    }
    // Celery shows its `defaultdict`.
    let sets = terminated.iter().map(|(header, stamps)| {
        let stamps: Vec<_> = stamps.iter().copied().map(repr::value).collect();
        format!("{}: {{{}}}", repr::value(&(*header).into()), stamps.join(", "))
    });
    let sets: Vec<_> = sets.collect();
    ok(format!("headers defaultdict(<class 'set'>, {{{}}}) revoked", sets.join(", ")))
}

/// The ids of a list or a single id, without duplicates.
pub(super) fn ids(value: Value) -> Result<Vec<String>, CommandError> {
    let mut seen = HashSet::new();
    let mut ids = Vec::new();
    // `maybe_list` would cut a long list, but the reply confirms all ids. So only the size of the message limits them.
    let given = if let Value::List(items) = value { items } else { maybe_list(value) };
    for id in given {
        let Some(id) = id.to_name() else {
            let text = format!("a task id must be str, not {}", type_name(&id));
            return Err(CommandError::Argument(text));
        };
        if seen.insert(id.clone()) {
            ids.push(id);
        }
    }
    Ok(ids)
}

pub(super) fn valid_stamps(value: Value) -> Result<Map, CommandError> {
    let headers = stamped_headers(value)?;
    let count: usize = headers.iter().map(|(_, stamps)| items(stamps).len()).sum();
    if count > STAMPS {
        return Err(invalid(format!("too many stamps: {count}; the limit is {STAMPS}")));
    }
    if let Some((header, _)) = headers.iter().find(|(_, stamps)| stamps.is_null()) {
        return Err(CommandError::Argument(format!("the stamps of '{}' must not be None", cut(header))));
    }
    Ok(headers)
}

/// Stamps by header, from a dict or a list of `header=stamp`.
fn stamped_headers(value: Value) -> Result<Map, CommandError> {
    let items = match value {
        Value::Map(headers) => return Ok(headers),
        Value::List(items) => items,
        other => return Err(no_attribute(&other, "items")),
    };
    let entry = |item: Value| {
        let Value::String(item) = item else { return Err(no_attribute(&item, "split")) };
        let mut parts = item.split('=');
        let (header, stamp) = (parts.next().unwrap_or_default(), parts.next());
        let stamp = stamp.ok_or_else(|| other("IndexError", "list index out of range"))?;
        Ok((header.to_owned(), Value::from(stamp)))
    };
    items.into_iter().map(entry).collect()
}

fn joined(ids: &[String], write: impl Fn(&str) -> String) -> String {
    let shown = ids.iter().take(SHOWN).map(|id| write(cut(id)));
    let more = (ids.len() > SHOWN).then(|| "...".to_owned());
    shown.chain(more).collect::<Vec<_>>().join(", ")
}
