//! The log of a Rust program has arguments only at DEBUG.

use std::time::Duration;

use celeriac::testing::TestApp;
use celeriac::workflow::chord;
use celeriac::{App, Task, TaskCall, TaskError, Value};
use celeriac_broker::Address;
use celeriac_protocol::{Message, Properties};
use tracing::Level;

use crate::log::Log;

const SECRET: &str = "s3cret";

#[derive(serde::Serialize, serde::Deserialize)]
enum Colour {
    Red,
}

#[derive(serde::Serialize, serde::Deserialize)]
struct Parcel {
    weight: u8,
}

#[celeriac::task(name = "ship")]
async fn ship(_parcel: Parcel) {}

#[celeriac::task(name = "take")]
async fn take(value: Value) {
    drop(value);
}

#[celeriac::task(name = "paint")]
async fn paint(_times: u8, _colour: Colour) {}

#[celeriac::task(name = "stubborn", max_retries = 1)]
async fn stubborn(task: Task, _token: String) -> Result<(), TaskError> {
    Err(task.retry_in(Duration::from_secs(1)))
}

#[celeriac::task(name = "limited", unique, concurrency_limit = 1, concurrency_key = "{user[id]}")]
async fn limited(user: Value) {
    // Its duplicate arrives meanwhile, whatever the prefetch count is.
    tokio::time::sleep(Duration::from_secs(5)).await;
    drop(user);
}

/// Returns the log of a worker that has met the secret in each of its lines about a task.
async fn log_at(level: Level) -> String {
    let log = Log::at(level);
    let builder = App::builder("test").limits_url("sqlite:unused.db").task(take).task(paint).task(stubborn);
    let app = TestApp::new(builder.task(limited).task(ship)).unwrap().with_worker_for(["celery"]);
    let call = |task: &str| TaskCall::<Value>::new(task);
    let user = serde_json::json!({"id": SECRET});
    for call in [
        call("take").arg(SECRET),
        call("take").kwarg("value", SECRET),
        call("paint").arg(SECRET).arg("Red"),
        call("paint").arg(&1).arg(SECRET),
        call("ship").arg(&user),
        call("stubborn").arg(SECRET),
        call("unknown").arg(SECRET),
        call("limited").arg(&user),
        call("limited").arg(&user),
        call("limited").arg(SECRET),
        call("take").arg(SECRET).expires_at(chrono::DateTime::UNIX_EPOCH),
    ] {
        app.send(call).await.unwrap();
    }
    app.start(chord([call("paint").arg(SECRET).arg("Red")], take::new(Value::Null))).await.unwrap();
    let connection = app.transport().connect().await.unwrap();
    let malformed = format!(r#"[[{{"__type__": "{SECRET}", "__value__": 1}}, "#);
    for (headers, body) in [
        (vec![], format!("[{SECRET:?}]")),
        (vec![("task", "take")], format!("[[{SECRET:?}], {{}}, {{}}]")),
        (vec![("task", "take"), ("id", "malformed")], malformed),
    ] {
        let properties =
            Properties { content_type: Some("application/json".to_owned()), ..Properties::default() };
        let headers = headers.into_iter().map(|(name, value)| (name, Value::from(value))).collect();
        connection
            .publish(&Address::queue("celery"), Message { headers, properties, body: body.into() })
            .await
            .unwrap();
    }
    app.run_until_idle().await;
    log.text()
}

#[tokio::test(start_paused = true)]
async fn no_line_from_info_on_has_an_argument() {
    let text = log_at(Level::INFO).await;
    for line in [
        "] received",
        "] succeeded in ",
        "argument '_times': expected int",
        "argument '_colour'",
        "argument '_parcel': missing field `weight`",
        "] retry: ",
        "MaxRetriesExceededError",
        "unregistered task of type 'unknown'.\nThe message has been ignored and discarded.",
        "duplicate of",
        "does not fit its limits",
        "Discarding revoked task",
        "raised TypeError",
        "deleted unknown message",
        "invalid task message from celery",
        "take[malformed]: malformed json",
    ] {
        assert!(text.contains(line), "{line}\n{text}");
    }
    assert!(!text.contains(SECRET), "{text}");
}

#[tokio::test(start_paused = true)]
async fn debug_has_them_in_lines_of_their_own() {
    let text = log_at(Level::DEBUG).await;
    for line in ["has args:('s3cret',)", "got str 's3cret'", "body was: [[\\\"s3cret"] {
        assert!(text.contains(line), "{line}\n{text}");
    }
    assert!(
        text.lines()
            .all(|line| !line.contains(SECRET) || line.contains("DEBUG") || line.starts_with("The contents")),
        "{text}"
    );
}
