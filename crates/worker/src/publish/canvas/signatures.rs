//! Reads and builds signatures as Celery's clients serialize them (`celery/canvas.py`).

use celeriac_protocol::{Map, Signature, Value};

/// The task that polls for the end of a chord.
pub(super) const UNLOCK: &str = "celery.chord_unlock";

pub fn chain(steps: Vec<Signature>) -> Signature {
    compound("chain", [("tasks", list(steps))])
}

pub fn group(members: Vec<Signature>) -> Signature {
    compound("group", [("tasks", list(members))])
}

/// A chord whose header is a group.
pub fn chord(header: Signature, body: Signature) -> Signature {
    compound(
        "chord",
        [("kwargs", Map::new().into()), ("header", header.into_value()), ("body", body.into_value())],
    )
}

fn compound<const N: usize>(kind: &str, kwargs: [(&'static str, Value); N]) -> Signature {
    Signature {
        kwargs: kwargs.into_iter().collect(),
        subtask_type: Some(kind.to_owned()),
        ..Signature::new(format!("celery.{kind}"), Vec::new())
    }
}

/// Adds error callbacks: to the body of a chord, and to all tasks of a chain or group.
pub(super) fn link_error(signature: &mut Signature, errbacks: &Value) {
    if is(signature, "chord") {
        change_body(signature, |body| link_error(body, errbacks));
    } else if is(signature, "chain") || is(signature, "group") {
        let mut tasks = signatures(signature.kwargs.remove("tasks"));
        tasks.iter_mut().for_each(|task| link_error(task, errbacks));
        signature.kwargs.insert("tasks", list(tasks));
    } else {
        extend(&mut signature.options, "link_error", Some(errbacks.clone()));
    }
}

/// Changes the options of each task in a signature.
pub(super) fn change_all(signature: &mut Signature, change: &dyn Fn(&mut Map)) {
    if signature.subtask_type.is_none() {
        return change(&mut signature.options);
    }
    for key in ["tasks", "header", "body"] {
        let Some(inner) = signature.kwargs.remove(key) else { continue };
        let is_list = inner.as_list().is_some();
        let mut inner = signatures(Some(inner));
        inner.iter_mut().for_each(|inner| change_all(inner, change));
        let changed = if is_list { Some(list(inner)) } else { inner.pop().map(Signature::into_value) };
        signature.kwargs.insert(key, changed);
    }
}

/// Whether a signature is a `chain`, a `group` or a `chord`.
pub(super) fn is(signature: &Signature, kind: &str) -> bool {
    signature.subtask_type.as_deref() == Some(kind)
}

/// The tasks of a chain or group.
pub(super) fn tasks(signature: &Signature) -> Vec<Signature> {
    signatures(signature.kwargs.get("tasks").cloned())
}

pub(super) fn body(signature: &Signature) -> Option<Signature> {
    Signature::from_value(signature.kwargs.get("body")?.clone()).ok()
}

fn change_body(chord: &mut Signature, change: impl FnOnce(&mut Signature)) {
    if let Some(mut body) = body(chord) {
        change(&mut body);
        chord.kwargs.insert("body", body.into_value());
    }
}

/// Changes the options of the signature that yields a step's result: the step itself, or the body if it is a chord.
/// Celery's workers would give a chord's own options to its header as well.
pub(super) fn change_end(step: &mut Signature, change: &mut dyn FnMut(&mut Map)) {
    if is(step, "chord") {
        change_body(step, |body| change_end(body, change))
    } else {
        change(&mut step.options)
    }
}

/// Inserts arguments before the ones of a signature, unless it is immutable.
pub(super) fn prepend(signature: &mut Signature, args: &[Value]) {
    if !signature.immutable {
        signature.args.splice(..0, args.iter().cloned());
    }
}

/// The signatures in a list, or a single one. Other values are skipped.
pub(crate) fn signatures(value: Option<Value>) -> Vec<Signature> {
    items(value).into_iter().filter_map(|task| Signature::from_value(task).ok()).collect()
}

pub(super) fn list(signatures: impl IntoIterator<Item = Signature>) -> Value {
    Value::List(signatures.into_iter().map(Signature::into_value).collect())
}

fn items(value: Option<Value>) -> Vec<Value> {
    match value {
        Some(Value::List(items)) => items,
        Some(Value::Null) | None => Vec::new(),
        Some(single) => vec![single],
    }
}

/// Adds to an option that is a signature or a list of signatures.
pub(super) fn extend(options: &mut Map, key: &'static str, more: Option<Value>) {
    let more = items(more);
    if !more.is_empty() {
        let mut all = items(options.remove(key));
        all.extend(more);
        options.insert(key, all);
    }
}

/// Lets further steps run after those that a signature carries already. Both are in reverse order.
pub(super) fn continue_with(options: &mut Map, later: Option<Value>) {
    let earlier = options.remove("chain");
    extend(options, "chain", later);
    extend(options, "chain", earlier);
}

/// Sets an option unless it is set.
pub(super) fn fill(options: &mut Map, key: &'static str, value: impl Into<Value>) {
    if options.get(key).is_none_or(Value::is_null) {
        options.insert(key, value);
    }
}

pub(super) fn text(options: &Map, key: &str) -> Option<String> {
    options.get(key).and_then(Value::as_str).map(str::to_owned)
}

pub(super) fn new_id() -> String {
    uuid::Uuid::new_v4().to_string()
}
