//! Celery's own headers with values that do not fit their fields, such as an id that is a number.
//!
//! Celery checks few types (`celery/worker/request.py`). So Rust works with a *stand-in*, the nearest value of the
//! right type, while the task and each copy of its message get the *original*.

use crate::{Map, Value};

/// An internal header, never sent, that maps the name of each such header to `[original, stand-in]`.
pub(super) const ORIGINALS: &str = "celeriac_originals";

/// The stand-in for the value of a header. `None` if the value fits, is false in Python, or has no stand-in.
pub(super) fn nearest(name: &str, value: &Value) -> Option<Value> {
    // The stand-in for an integer: `None` for a whole number in the range, else the number in its text, or null.
    let whole = |min: f64, max: f64| {
        let fits = |number: &f64| number.fract() == 0.0 && (min..=max).contains(number);
        value.as_f64().filter(fits).is_none().then(|| number(value).filter(fits).into())
    };
    let is_limit = |seconds: &f64| seconds.is_finite() && *seconds >= 0.0;
    match (name, value) {
        _ if !value.is_true() => None,
        (
            "lang" | "id" | "shadow" | "group" | "root_id" | "parent_id" | "argsrepr" | "kwargsrepr"
            | "origin",
            _,
        ) => value.as_str().is_none().then(|| value.to_name().into()),
        ("retries" | "replaced_task_nesting", _) => whole(0.0, u32::MAX.into()),
        ("group_index", Value::Int(_)) | ("stamps", Value::Map(_)) => None,
        // Within this range, a float holds every integer exactly.
        ("group_index", _) => whole(-1e14, 1e14),
        ("timelimit", Value::List(limits)) => {
            let fits = |limit: &Value| limit.is_null() || limit.as_f64().as_ref().is_some_and(is_limit);
            let nearest = limits.iter().map(|limit| number(limit).filter(is_limit).into());
            (!limits.iter().all(fits)).then(|| Value::List(nearest.collect()))
        }
        ("stamped_headers", Value::List(names)) => {
            let nearest = names.iter().filter_map(Value::to_name).map(Value::from);
            names.iter().any(|name| name.as_str().is_none()).then(|| Value::List(nearest.collect()))
        }
        ("stamped_headers" | "stamps", _) => Some(Value::Null),
        _ => None,
    }
}

/// The number in a value of any type, such as `"3"`. `to_name` gives the text of any scalar.
fn number(value: &Value) -> Option<f64> {
    value.to_name()?.trim().parse().ok()
}

/// Builds the value of [`ORIGINALS`]. `written` are the headers as Rust would write them, with the stand-ins.
pub(super) fn keep(originals: Map, mut written: Map) -> Map {
    let pairs = originals.into_iter().map(|(name, original)| {
        let stand_in = written.remove(&name).unwrap_or_default();
        (name, Value::List(vec![original, stand_in]))
    });
    pairs.collect()
}

/// Puts the originals back, except where Rust has changed the header, as a retry changes `retries`.
pub(super) fn restore(kept: Map, written: &mut Map) {
    for (name, pair) in kept {
        if let Some([original, stand_in]) = pair.as_list()
            && written.get(&name) == Some(stand_in)
        {
            written.insert(name, original.clone());
        }
    }
}
