//! The tasks of the program: every option of `#[celeriac::task]`, every kind of parameter, every outcome.

use std::time::Duration;

use celeriac::{App, AppBuilder, Failure, Map, NativeTask, RetryOptions, Run, Task, TaskError, Value};

/// An app with these tasks, on a broker and a result store in memory.
pub fn builder(name: &str) -> AppBuilder {
    let url = format!("memory://{name}");
    App::builder(name).broker(&url).result_backend(url).task(add).task(collect).task(configured).task(end)
}

#[celeriac::task(name = "tasks.add")]
pub async fn add(x: i64, y: i64) -> i64 {
    x + y
}

impl add {
    /// A helper of the program, with a name that the macro generates since version 0.2.0.
    pub fn s(x: i64, y: i64) -> celeriac::TaskCall<i64> {
        Self::new(x, y)
    }
}

/// Returns its arguments as they were bound.
#[celeriac::task]
pub fn collect(
    first: String,
    second: Option<i64>,
    #[default(10)] third: i64,
    #[args] others: Vec<Value>,
    #[kwargs] named: Map,
) -> Vec<Value> {
    vec![first.into(), second.into(), third.into(), others.into(), named.into()]
}

#[celeriac::task(
    name = "tasks.configured",
    max_retries = None,
    default_retry_delay = 0.5,
    autoretry,
    retry_backoff,
    retry_backoff_max = 60,
    retry_jitter = false,
    acks_late,
    acks_on_failure_or_timeout = false,
    ignore_result,
    store_errors_even_if_ignored = true,
    track_started,
    time_limit = 30,
    soft_time_limit = 20.25,
    rate_limit = "30/m",
    send_events = false,
    queue = "slow",
    priority = 9,
    expires = 3600,
    serializer = "yaml",
    compression = "zstd"
)]
pub async fn configured() {}

/// Ends in the way that its argument names, or returns what it knows of its call.
#[celeriac::task(name = "tasks.end", bind, max_retries = 1, default_retry_delay = 0)]
pub async fn end(task: Task, how: String) -> Result<Vec<Value>, TaskError> {
    match how.as_str() {
        "retry" if task.retries() == 0 => Err(task.retry_in(Duration::ZERO)),
        "fail" => Err(TaskError::new("ValueError", "no luck")),
        "reject" => Err(TaskError::Reject { requeue: false, reason: "unwanted".to_owned() }),
        "ignore" => Err(TaskError::Ignore),
        _ => Ok(describe(&task).await),
    }
}

async fn describe(task: &Task) -> Vec<Value> {
    let options = RetryOptions {
        countdown: Some(Duration::ZERO),
        eta: None,
        max_retries: Some(1),
        cause: Some(Failure::from_error(&std::fmt::Error)),
        ..RetryOptions::default()
    };
    assert_eq!(task.retry_with(options.clone()), TaskError::Retry(Box::new(options)));
    assert_eq!(task.retry(), TaskError::Retry(Box::default()));
    assert!(matches!(task.retry_for(&std::fmt::Error), TaskError::Retry(options) if options.cause.is_some()));
    let run = add().prepare(task, vec![1.into(), 2.into()], Map::new());
    assert!(matches!(run, Ok(Run::Async(_))), "the arguments do not fit");
    assert!(!task.is_over_soft_time_limit());
    let limit = tokio::time::timeout(Duration::ZERO, task.soft_time_limit());
    assert!(limit.await.is_err(), "the soft time limit is over");
    let request = task.request();
    assert_eq!(request.headers.id, task.id());
    assert_eq!((request.redelivered, request.priority), (false, None));
    vec![
        task.name().into(),
        task.retries().into(),
        Value::from(&*request.queue),
        request.routing_key.as_str().into(),
        Value::from(&*request.hostname),
    ]
}
