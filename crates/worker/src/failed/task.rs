//! A failed task that is *kept* in a queue for an operator, and its stored form: the original message with one more
//! header.

use celeriac_broker::parts::FailedRecord;
use celeriac_protocol::codec::Accept;
use celeriac_protocol::{Map, Message, Properties, TaskMessage, Value};

use crate::request::{HANDOVERS, RETRY_OF, forget_deliveries};

/// The queue of the kept tasks.
pub const QUEUE: &str = "celeriac.failed";
/// The name of a kept message that names no task.
pub const NAMELESS: &str = "(no task)";
/// The header that says where and why a task has failed. The rest of the message is the original.
const HEADER: &str = "celeriac_failure";
/// The most bytes of an exception and of a traceback. All headers have to fit into one frame of AMQP.
const MAX_TEXT: usize = 8192;

/// A task that has failed for good.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct FailedTask {
    /// Its message, with the body as it was received.
    pub message: TaskMessage,
    /// The queue that it came from.
    pub queue: String,
    /// Identifies its worker's Python app, by the app's name and default queue. Rust programs and celeriac 0.2.0 omit
    /// it.
    pub app: Option<String>,
    /// The worker on which it has failed.
    pub worker: String,
    /// The repr of its exception.
    pub exception: String,
    /// The end of its traceback.
    pub traceback: String,
    /// When it has failed, in seconds since 1970.
    pub failed: f64,
    /// When it is deleted, in seconds since 1970. It is infinite for a row that never expires.
    pub expires: f64,
    /// Whether it has run as a resumable task. `None` from a worker that lacks the task's code, and from celeriac
    /// 0.4.0.
    pub had_checkpoints: Option<bool>,
    /// Whether it has not run, or nobody knows its outcome. All such tasks together may take only so many bytes.
    pub lacks_outcome: bool,
    /// Whether its worker does not accept its serializer, so that nobody may decode its body.
    pub is_refused: bool,
}

impl FailedTask {
    /// A message that runs the task again under a new id. The old id may be revoked, or counted by a chord.
    ///
    /// The body stays as it is, with the rest of a chain and with a signature. `envelope_again` in the PostgreSQL schema
    /// makes the same changes to the message in a row.
    pub fn again(&self, id: &str) -> TaskMessage {
        let mut message = self.message.clone();
        forget_deliveries(&mut message);
        let headers = &mut message.headers;
        headers.parent_id = Some(std::mem::replace(&mut headers.id, id.to_owned()));
        (headers.retries, headers.group, headers.group_index) = (0, None, None);
        // This header says that the message may be a duplicate, which the new call is not.
        headers.other.remove("celeriac_again");
        headers.other.remove(HANDOVERS);
        headers.other.insert(RETRY_OF, headers.parent_id.clone());
        if let Some(Value::Map(mut extra)) = headers.other.remove(Properties::EXTRA_HEADER) {
            // This header holds properties that are not text. An old id there would be written over the new one.
            extra.remove("correlation_id");
            headers.other.insert(Properties::EXTRA_HEADER, extra);
        }
        message.properties.correlation_id = Some(id.to_owned());
        message
    }

    /// About how many bytes it takes of the budget of the tasks without an outcome.
    pub(super) fn weight(&self) -> u64 {
        let TaskMessage { headers, body, .. } = &self.message;
        let size = || body.data.len() + format!("{headers:?}").len() + self.exception.len().min(MAX_TEXT);
        if self.lacks_outcome { size() as u64 } else { 0 }
    }

    pub(super) fn into_message(self) -> Message {
        let mut message = self.message.into_message();
        let properties = &mut message.properties;
        let exception = &self.exception[..self.exception.floor_char_boundary(MAX_TEXT)];
        let traceback_start =
            self.traceback.ceil_char_boundary(self.traceback.len().saturating_sub(MAX_TEXT));
        // Whole milliseconds, since AMQP's tables may keep a float in single precision.
        let failure = Map::from_iter([
            ("queue", Value::from(self.queue)),
            ("app", self.app.into()),
            ("worker", self.worker.into()),
            ("exception", exception.into()),
            ("traceback", self.traceback[traceback_start..].into()),
            ("failed_ms", ((self.failed * 1e3) as i64).into()),
            ("expires_ms", ((self.expires * 1e3) as i64).into()),
            ("checkpoints", self.had_checkpoints.into()),
            ("lacks_outcome", self.lacks_outcome.into()),
            ("refused", self.is_refused.into()),
            // The priority moves into this header, because on Redis it would change the order of the queue.
            ("priority", properties.priority.take().map(i32::from).into()),
        ]);
        // RabbitMQ refuses another user's `user_id`. The kept message is persistent (2), without the call's expiry.
        (properties.user_id, properties.expiration, properties.delivery_mode) = (None, None, Some(2));
        message.headers.insert(HEADER, failure);
        message
    }

    /// `None` for a message that no worker has put there.
    pub(super) fn read(mut message: Message) -> Option<Self> {
        let Value::Map(failure) = message.headers.remove(HEADER)? else { return None };
        let text = |name| failure.get(name).and_then(Value::as_str).map(str::to_owned);
        let time = |name| Some(failure.get(name)?.as_f64()? / 1e3);
        let priority = failure.get("priority").and_then(Value::as_i64);
        message.properties.priority = priority.and_then(|priority| priority.try_into().ok());
        message.properties.expiration = None;
        let had_checkpoints = failure.get("checkpoints").and_then(Value::as_bool);
        Some(FailedTask {
            // Only a resumable task has the header that counts handovers.
            had_checkpoints: had_checkpoints.or(message.headers.get(HANDOVERS).map(|_| true)),
            lacks_outcome: failure.get("lacks_outcome").is_some_and(Value::is_true),
            is_refused: failure.get("refused").is_some_and(Value::is_true),
            message: as_task(message)?,
            queue: text("queue")?,
            app: text("app"),
            worker: text("worker").unwrap_or_default(),
            exception: text("exception").unwrap_or_default(),
            traceback: text("traceback").unwrap_or_default(),
            failed: time("failed_ms")?,
            expires: time("expires_ms")?,
        })
    }

    /// `None` for a message that is no task.
    pub(super) fn of_row(row: FailedRecord) -> Option<Self> {
        Some(FailedTask {
            had_checkpoints: row.message.headers.get(HANDOVERS).map(|_| true),
            lacks_outcome: false,
            is_refused: false,
            message: as_task(row.message)?,
            queue: row.queue,
            app: None,
            worker: row.worker,
            exception: true_exception(&row.error, &row.traceback).to_owned(),
            traceback: row.traceback,
            failed: row.failed,
            expires: row.expires,
        })
    }
}

/// No content type is accepted, so a body that looks like protocol 1 is not decoded, and stays as it is.
fn as_task(message: Message) -> Option<TaskMessage> {
    TaskMessage::decode(message, &Accept::new([""; 0]).ok()?).ok()
}

/// The exception to show for a failure. For a lost process and a hard time limit, Celery's event `task-failed` has only
/// a wrapper without text, and the last line of the traceback has the true exception.
pub fn true_exception<'a>(exception: &'a str, traceback: &'a str) -> &'a str {
    let last = traceback.lines().rev().find_map(|line| line.strip_prefix("billiard.exceptions."));
    last.filter(|_| exception == "ExceptionWithTraceback()").unwrap_or(exception)
}

#[cfg(test)]
mod tests {
    use celeriac_protocol::codec::Serializer;
    use celeriac_protocol::{Body, TaskHeaders};

    use super::*;

    fn failed() -> FailedTask {
        let mut headers =
            TaskHeaders { retries: 3, group: Some("g".into()), ..TaskHeaders::new("add", "old") };
        headers.other = Map::from_iter([("tenant", Value::from("a")), ("celeriac_deliveries", 2.into())]);
        let body = Body { args: vec!["x".repeat(5000).into()], ..Body::default() };
        let mut message = TaskMessage::new(headers, &body, Serializer::Json, None).unwrap();
        message.properties.priority = Some(7);
        let [queue, worker, exception, traceback] =
            ["mail", "w@h", "KeyError('a')", "line"].map(String::from);
        let app = Some("shop".to_owned());
        FailedTask {
            message,
            queue,
            app,
            worker,
            exception,
            traceback,
            failed: 1.5,
            expires: 9.25,
            had_checkpoints: Some(true),
            lacks_outcome: true,
            is_refused: false,
        }
    }

    #[test]
    fn a_task_is_read_as_it_was_kept() {
        let kept = failed().into_message();
        assert_eq!(kept.properties.priority, None);
        let read = FailedTask::read(kept).unwrap();
        assert_eq!((&read.message.body, read.message.properties.priority), (&failed().message.body, Some(7)));
        assert_eq!(FailedTask { message: failed().message, ..read }, failed());
        assert_eq!(FailedTask::read(failed().message.into_message()), None);
    }

    #[test]
    fn long_texts_are_cut_between_characters() {
        let (exception, traceback) = ("€".repeat(5000), "€".repeat(5000) + "end");
        let read = FailedTask::read(FailedTask { exception, traceback, ..failed() }.into_message()).unwrap();
        assert_eq!((read.exception.len(), read.traceback.len()), (8190, 8190));
        assert!(read.traceback.ends_with("€end"));
    }

    #[test]
    fn a_retry_has_the_same_body_and_starts_anew() {
        let TaskMessage { headers, properties, body } = failed().again("new");
        assert_eq!(body, failed().message.body);
        assert_eq!((&*headers.id, properties.correlation_id.as_deref()), ("new", Some("new")));
        assert_eq!((headers.parent_id.as_deref(), headers.retries, headers.group), (Some("old"), 0, None));
        assert_eq!(headers.other, Map::from_iter([("tenant", Value::from("a")), (RETRY_OF, "old".into())]));
    }
}
