//! Marshals the requests to the main process, and reads its answers. `python/celeriac/main/requests.py` handles them.
//! Each request is a tuple that begins with its kind. `seq` is the number that its answer repeats.
//! `tuple(n)` announces `n` items, of which `write_message` writes four: request, body, content type and encoding.

use celeriac_protocol::{EncodedBody, Map, Value};

use crate::host::call::Call;
use crate::host::marshal::Writer;
use crate::host::message::parts;

/// What a signal is about.
#[derive(Debug, Clone, Copy)]
pub enum About<'a> {
    /// A task: the `request` of `task_received` and `task_revoked`.
    Task(&'a Call<'a>),
    /// A message: the `message` of `task_rejected` and `task_unknown`.
    Message(&'a Call<'a>),
}

/// Why a task was not finished by its child.
#[derive(Debug, Clone, Copy)]
pub enum Lost<'a> {
    /// The child died: the text of Celery's `WorkerLostError`.
    Lost(&'a str),
    /// The task has exceeded this hard time limit: an int or a float, as in the app, since the two print differently.
    Timeout(&'a Value),
    /// The tracer failed: the exception's repr, and its traceback.
    Internal { exception: &'a str, traceback: &'a str },
    /// The task ended its process with this exception.
    Exit { exception: &'a str, traceback: &'a str },
    /// The task was rejected for good, and this version of Celery stores that.
    Reject { reason: &'a str, traceback: &'a str },
    /// The task was revoked, or has expired. The reason is `revoked`, `terminated` or `expired`.
    Revoked { reason: &'a str, terminated: bool, signum: Option<i32>, expired: bool },
    /// The task was cancelled and comes again.
    Retry,
    /// The message cannot be read, for this reason.
    Unreadable(&'a str),
    /// The app has no such task.
    Unregistered,
}

/// What the messenger has to do after the main process has stored the outcome of a task.
#[derive(Debug, Clone, PartialEq)]
pub enum Action {
    /// Send an event, `task-failed` for example.
    Event { kind: String, fields: Map },
    /// Acknowledge the message.
    Ack,
    /// Reject the message.
    Reject { requeue: bool },
}

fn build(write: impl FnOnce(&mut Writer) -> &mut Writer) -> Writer {
    let mut writer = Writer::new();
    write(&mut writer);
    writer
}

pub(super) fn signal(name: &str, arguments: &Map, about: Option<About<'_>>) -> Writer {
    let mut writer = Writer::new();
    writer.tuple(3).str("signal").str(name).dict();
    for (key, value) in arguments.iter() {
        writer.str(key).value(value);
    }
    match about {
        Some(About::Task(call)) => call.write_message(writer.str("task").tuple(5).str(call.name)),
        Some(About::Message(call)) => call.write_message(writer.str("message").tuple(4)),
        None => {}
    }
    writer.end();
    writer
}

pub(super) fn log(level: u8, logger: &str, text: &str, data: &Map, created: f64) -> Writer {
    build(|writer| {
        writer.tuple(6).str("log").int(level.into()).str(logger).str(text).map(data).float(created)
    })
}

/// A request with a name and arguments: `control`, `steps` or `pool`.
pub(super) fn named(kind: &str, seq: u64, name: &str, arguments: &Map) -> Writer {
    build(|writer| writer.tuple(4).str(kind).uint(seq).str(name).carried_map(arguments))
}

pub(super) fn plain(kind: &str, seq: u64) -> Writer {
    build(|writer| writer.tuple(2).str(kind).uint(seq))
}

pub(super) fn fork(index: u32) -> Writer {
    build(|writer| writer.tuple(2).str("fork").uint(index.into()))
}

/// Passes a task to Celery's own pool. `token` is its number there (`celery_pool.rs`).
pub(super) fn task(token: u64, call: &Call<'_>) -> Writer {
    let mut writer = Writer::new();
    call.write_message(writer.tuple(7).str("task").uint(token).str(call.name));
    writer
}

/// Says that the worker begins to shut down.
pub(super) fn quiet() -> Writer {
    build(|writer| writer.tuple(1).str("quiet"))
}

pub(super) fn exit(code: u8, restart: bool) -> Writer {
    build(|writer| writer.tuple(3).str("exit").int(code.into()).bool(restart))
}

pub(super) fn credentials(seq: u64, provider: &str) -> Writer {
    build(|writer| writer.tuple(3).str("credentials").uint(seq).str(provider))
}

/// Asks the serializer's process to `decode`, `check` or `convert` a body, or for its `arguments` (`recode.rs`).
pub(super) fn about_body(kind: &str, body: &EncodedBody) -> Writer {
    build(|writer| {
        writer.tuple(4).str(kind).bytes(&body.data).str(&body.content_type).str(&body.content_encoding)
    })
}

/// A request to the serializer's process.
pub(super) fn decompress(body: &EncodedBody) -> Writer {
    let mut writer = Writer::new();
    writer.tuple(5).str("decompress").bytes(&body.data).str(&body.content_type).str(&body.content_encoding);
    writer.str(body.compression.as_deref().unwrap_or_default());
    writer
}

/// A request to the serializer's process. `setting` names the serializer.
pub(super) fn encode(json: &[u8], setting: &str) -> Writer {
    build(|writer| writer.tuple(3).str("encode").bytes(json).str(setting))
}

/// Asks to write revoked ids to the statedb at `path`.
pub(super) fn keep_revoked(seq: u64, path: &str, ids: &[String]) -> Writer {
    build(|writer| writer.tuple(4).str("revoked").uint(seq).str(path).texts(ids))
}

/// Asks to store tasks as `REVOKED`. `is_late` says that they have waited for an outage, so a stored outcome stays.
pub(super) fn mark_revoked(seq: u64, ids: &[String], is_late: bool) -> Writer {
    build(|writer| writer.tuple(4).str("mark").uint(seq).texts(ids).bool(is_late))
}

/// Asks to store the outcome of a task that no child has finished. With `is_last`, its message is not delivered again.
pub(super) fn lost(seq: u64, call: &Call<'_>, why: Lost<'_>, is_last: bool) -> Writer {
    let mut writer = Writer::new();
    call.write_message(writer.tuple(10).str("lost").uint(seq).str(call.name).str(call.id));
    // The cause, and a dict of its details.
    match why {
        Lost::Lost(text) => writer.str("lost").dict().str("text").str(text),
        Lost::Timeout(limit) => writer.str("timeout").dict().str("timeout").value(limit),
        Lost::Internal { exception, traceback } => {
            writer.str("internal").dict().str("exception").str(exception).str("traceback").str(traceback)
        }
        Lost::Exit { exception, traceback } => {
            writer.str("exit").dict().str("exception").str(exception).str("traceback").str(traceback)
        }
        Lost::Reject { reason, traceback } => {
            writer.str("reject").dict().str("reason").str(reason).str("traceback").str(traceback)
        }
        Lost::Revoked { reason, terminated, signum, expired } => {
            writer.str("revoked").dict().str("reason").str(reason).str("terminated").bool(terminated);
            writer.str("signum").value(&signum.into()).str("expired").bool(expired)
        }
        Lost::Unreadable(text) => writer.str("unreadable").dict().str("text").str(text),
        Lost::Retry => writer.str("retry").dict(),
        Lost::Unregistered => writer.str("unregistered").dict(),
    };
    if is_last {
        writer.str("is_last").bool(true);
    }
    writer.end();
    writer
}

/// Asks whether the store has a final state of a task (the kind `ended`), or its success (`confirm`).
pub(super) fn about_task(kind: &str, seq: u64, name: &str, id: &str) -> Writer {
    build(|writer| writer.tuple(4).str(kind).uint(seq).str(name).str(id))
}

pub(super) fn verdict(seq: u64, call: &Call<'_>, reason: &str) -> Writer {
    let mut writer = Writer::new();
    writer.tuple(9).str("verdict").uint(seq).str(reason).str(call.name).str(call.id);
    call.write_message(&mut writer);
    writer
}

/// The answer to `decode` and `encode`: content type, content encoding and body.
pub(super) fn encoded(answer: &Value) -> Option<EncodedBody> {
    let [Value::String(content_type), Value::String(content_encoding), Value::Bytes(data)] =
        answer.as_list()?
    else {
        return None;
    };
    Some(EncodedBody {
        content_type: content_type.clone(),
        content_encoding: content_encoding.clone(),
        compression: None,
        data: data.clone().into(),
    })
}

/// The answer to `lost`.
pub(super) fn actions(answer: &Value) -> Option<Vec<Action>> {
    answer.as_list()?.iter().map(action).collect()
}

fn action(value: &Value) -> Option<Action> {
    Some(match parts(value)? {
        ("event", [Value::String(kind), Value::Map(fields)]) => {
            Action::Event { kind: kind.clone(), fields: fields.clone() }
        }
        ("ack", []) => Action::Ack,
        ("reject", [Value::Bool(requeue)]) => Action::Reject { requeue: *requeue },
        _ => return None,
    })
}
