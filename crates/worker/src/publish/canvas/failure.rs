//! Tells errbacks what has failed, and why.
//!
//! Celery calls an errback `(request, exc, traceback)` in the process of the failed task. A Rust worker can only send it,
//! with the task's id. The rest travels in a header, which `python/celeriac/guards/errbacks.py` reads.

use celeriac_protocol::codec::{self, Serializer};
use celeriac_protocol::{Body, Map, Signature, TaskHeaders, TaskMeta, Value};

use super::replace::stamped_headers;

const HEADER: &str = "celeriac_failure";
/// The most bytes of the header. All headers of a message must fit into one frame of AMQP, by default 128 KiB.
const MAX_SIZE: usize = 32_768;
/// The characters that remain of each text in a header that is too large.
const CUT: usize = 2000;

/// What is known of a failed task that has reached a worker.
pub(crate) struct Received<'a> {
    pub(crate) body: Option<Body>,
    pub(crate) exchange: &'a str,
    pub(crate) routing_key: &'a str,
    pub(crate) hostname: &'a str,
}

/// Adds the header to the errbacks that take arguments.
pub(crate) fn describe(
    errbacks: &mut [Signature],
    task: &TaskHeaders,
    received: Option<Received>,
    meta: &TaskMeta,
) {
    let Some(header) = header(task, received, meta) else { return };
    for errback in errbacks.iter_mut().filter(|errback| !errback.immutable && errback.subtask_type.is_none())
    {
        let mut headers = errback.options.get("headers").and_then(Value::as_map).cloned().unwrap_or_default();
        headers.insert(HEADER, header.as_str());
        errback.options.insert("headers", headers);
    }
}

/// The header's value: `[request, exception, traceback]` as JSON text, which every broker passes on unchanged. If that
/// is too large, the arguments and headers are left out, and then long texts are cut.
fn header(task: &TaskHeaders, received: Option<Received>, meta: &TaskMeta) -> Option<String> {
    let mut request = Map::from_iter([
        ("id", Value::from(task.id.as_str())),
        ("task", task.task.as_str().into()),
        ("retries", task.retries.into()),
        ("root_id", task.root_id.clone().into()),
        ("parent_id", task.parent_id.clone().into()),
        ("group", task.group.clone().into()),
        ("argsrepr", task.argsrepr.clone().into()),
        ("kwargsrepr", task.kwargsrepr.clone().into()),
    ]);
    if let Some(Received { exchange, routing_key, hostname, .. }) = received {
        let delivery = [("exchange", Value::from(exchange)), ("routing_key", routing_key.into())];
        request.insert("delivery_info", Map::from_iter(delivery));
        request.insert("hostname", hostname);
    }
    let mut whole = request.clone();
    whole.insert("headers", task.other.clone());
    whole.insert("stamps", task.stamps.clone());
    whole.insert("stamped_headers", stamped_headers(task));
    if let Some(Body { args, kwargs, .. }) = received.and_then(|received| received.body) {
        whole.insert("args", args);
        whole.insert("kwargs", kwargs);
    }
    let failure =
        |request: Map| Value::List(vec![request.into(), meta.result.clone(), meta.traceback.clone().into()]);
    let fitting = |failure: &Value| {
        let json = codec::encode(failure, Serializer::Json, None).ok()?.data;
        (json.len() <= MAX_SIZE).then(|| String::from_utf8_lossy(&json).into_owned())
    };
    let short = failure(request);
    fitting(&failure(whole)).or_else(|| fitting(&short)).or_else(|| fitting(&cut(short)))
}

fn cut(value: Value) -> Value {
    match value {
        // JSON may write a character outside ASCII as `\uXXXX`, which takes six bytes.
        Value::String(text) => {
            text.chars().take(if text.is_ascii() { CUT } else { CUT / 6 }).collect::<String>().into()
        }
        Value::List(items) => Value::List(items.into_iter().map(cut).collect()),
        Value::Map(map) => Value::Map(map.into_iter().map(|(key, value)| (key, cut(value))).collect()),
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use celeriac_protocol::result::Exception;

    use super::*;

    #[test]
    fn a_large_failure_still_fits() {
        let header = |argument: usize, text: &str| {
            let body = Body { args: vec!["a".repeat(argument).into()], ..Body::default() };
            let meta = TaskMeta::failure("id", Exception::new("E", "m", text), Some(text.to_owned()));
            let received = Received { body: Some(body), exchange: "", routing_key: "q", hostname: "w" };
            header(&TaskHeaders::new("t", "id"), Some(received), &meta).unwrap()
        };
        assert!(header(3, "why").contains("\"aaa\""));
        let without_arguments = header(MAX_SIZE, &"y".repeat(9000));
        assert!(!without_arguments.contains("aaa") && without_arguments.contains(&"y".repeat(9000)));
        assert!(header(3, &"😀".repeat(MAX_SIZE)).len() <= MAX_SIZE);
    }
}
