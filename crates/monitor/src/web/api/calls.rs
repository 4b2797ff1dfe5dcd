//! The endpoints of Flower's API that send tasks, wait for their results, and abort them.

use std::time::Duration;

use axum::extract::{Path, State};
use axum::http::StatusCode;
use celeriac_protocol::codec::{self, Accept};
use celeriac_protocol::{EncodedBody, Map, Value};
use chrono::NaiveDateTime;
use tokio::time::{Instant, sleep};

use super::answer::{Answer, Shared, json, known_task, message};
use crate::app::StoredResult;
use crate::history::State as TaskState;
use crate::monitor::Monitor;
use crate::web::request::{Parameters, Refusal};

/// The longest wait for a result, in seconds. The server ends any request after a minute.
const MAX_WAIT: f64 = 55.0;

/// The body of a request to send a task.
struct Call {
    args: Vec<Value>,
    kwargs: Map,
    options: Map,
}

impl Call {
    fn read(request: &Parameters) -> Result<Self, Refusal> {
        let bad = |text: &str| Refusal::new(StatusCode::BAD_REQUEST, text);
        let data = if request.body.is_empty() { "{}".into() } else { request.body.clone() };
        let body = EncodedBody {
            content_type: "application/json".into(),
            content_encoding: "utf-8".into(),
            compression: None,
            data,
        };
        let Value::Map(mut options) =
            codec::decode(&body, &Accept::default()).map_err(|error| bad(&error.to_string()))?
        else {
            return Err(bad("invalid options"));
        };
        let Value::List(args) = options.remove("args").unwrap_or(Vec::new().into()) else {
            return Err(bad("args must be an array"));
        };
        let kwargs = match options.remove("kwargs").unwrap_or_default() {
            Value::Null => Map::new(),
            Value::Map(kwargs) => kwargs,
            _ => return Err(bad("kwargs must be an object")),
        };
        // `eta` is a time, `countdown` is a number of seconds, and `expires` may be either.
        for name in ["eta", "countdown", "expires"] {
            let Some(value) = options.remove(name).filter(|value| !value.is_null()) else { continue };
            let (time, seconds) =
                (time(&value).filter(|_| name != "countdown"), seconds(&value).filter(|_| name != "eta"));
            options.insert(name, seconds.map(Value::from).or(time).ok_or_else(|| bad("Invalid option"))?);
        }
        Ok(Call { args, kwargs, options })
    }

    async fn send(self, monitor: &Monitor, name: &str) -> Result<String, Refusal> {
        monitor.client.app.send(name, self.args, self.kwargs, self.options).await.map_err(unavailable)
    }
}

fn seconds(value: &Value) -> Option<f64> {
    value.as_f64().or_else(|| value.as_str()?.trim().parse().ok()).filter(|seconds: &f64| seconds.is_finite())
}

/// Flower's format, or ISO 8601.
fn time(value: &Value) -> Option<Value> {
    let text = value.as_str()?;
    let naive = NaiveDateTime::parse_from_str(text, "%Y-%m-%d %H:%M:%S%.f").ok();
    let naive = naive.map(|time| time.format("%Y-%m-%dT%H:%M:%S%.6f").to_string());
    naive
        .or_else(|| celeriac_protocol::time::parse(text).map(celeriac_protocol::time::iso))
        .map(Value::DateTime)
}

fn unavailable(reason: String) -> Refusal {
    Refusal(StatusCode::SERVICE_UNAVAILABLE, reason)
}

fn with_results(monitor: &Monitor) -> Result<(), Refusal> {
    let none = || unavailable("The monitor has no result backend that it can read".to_owned());
    monitor.client.app.has_results().then_some(()).ok_or_else(none)
}

pub(super) async fn apply(State(site): Shared, Path(name): Path<String>, request: Parameters) -> Answer {
    let (monitor, mut call) = (&site.monitor, Call::read(&request)?);
    known_task(monitor, &name)?;
    let timeout = call.options.remove("timeout").filter(|timeout| !timeout.is_null());
    let timeout = timeout.map_or(Some(MAX_WAIT), |timeout| seconds(&timeout));
    let timeout = timeout.ok_or_else(|| Refusal::new(StatusCode::BAD_REQUEST, "Invalid timeout"))?;
    with_results(monitor)?;
    wait(monitor, &call.send(monitor, &name).await?, timeout).await
}

/// Like `send_task`, but it refuses a name that the app does not have. An invalid body is reported before that.
pub(super) async fn apply_async(site: Shared, name: Path<String>, request: Parameters) -> Answer {
    Call::read(&request)?;
    known_task(&site.monitor, &name)?;
    send_task(site, name, request).await
}

pub(super) async fn send_task(State(site): Shared, Path(name): Path<String>, request: Parameters) -> Answer {
    let (app, id) = (&site.monitor.client.app, Call::read(&request)?.send(&site.monitor, &name).await?);
    let mut answer = Map::from_iter([("task-id", Value::from(id.as_str()))]);
    if app.has_results() {
        // The task is sent, so an error would make the caller send it twice.
        answer.insert("state", app.result(&id).await.map_or("PENDING".to_owned(), |stored| stored.state));
    }
    json(&answer)
}

pub(super) async fn result(State(site): Shared, Path(id): Path<String>, query: Parameters) -> Answer {
    let timeout = query.parsed("timeout", "float")?;
    with_results(&site.monitor)?;
    wait(&site.monitor, &id, timeout.unwrap_or(0.0)).await
}

/// The state of a task when it has ended, or after some seconds.
async fn wait(monitor: &Monitor, id: &str, seconds: f64) -> Answer {
    let deadline = Instant::now() + Duration::try_from_secs_f64(seconds.min(MAX_WAIT)).unwrap_or_default();
    let mut pause = Duration::from_millis(10);
    loop {
        let StoredResult { state, value, traceback, .. } =
            monitor.client.app.result(id).await.map_err(unavailable)?;
        let end = TaskState::from_name(&state).filter(|state| state.is_final());
        if end.is_some() || Instant::now() >= deadline {
            let mut answer = Map::from_iter([("task-id", Value::from(id)), ("state", state.into())]);
            if end.is_some() {
                answer.insert("result", value);
            }
            if end == Some(TaskState::Failed) {
                answer.insert("traceback", traceback);
            }
            return json(&answer);
        }
        sleep(pause).await;
        pause = (pause * 2).min(Duration::from_millis(250));
    }
}

pub(super) async fn abort(State(site): Shared, Path(id): Path<String>) -> Answer {
    with_results(&site.monitor)?;
    site.monitor.client.app.abort(&id).await.map_err(unavailable)?;
    message(&format!("Aborted '{id}'"))
}
