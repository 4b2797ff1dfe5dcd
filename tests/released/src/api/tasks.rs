//! Tasks: what the macro makes, `TaskOptions`, `NativeTask`, `Registry`, and how tasks fail.

use std::time::Duration;

use anyhow::{Context, Result, bail};
use celeriac::{
    App, ArgumentError, Failure, Map, NativeTask, Registry, ResultError, Run, Task, TaskCall, TaskError,
    TaskOptions, Value, from_value,
};

use tokio::time::timeout;

use crate::running::{DEADLINE, Running};
use crate::tasks::{self, add, collect, configured, end};

const NODE: &str = "w1@released";

pub async fn check() -> Result<()> {
    options()?;
    failures();
    registry();
    assert_eq!(add::run(1, 2).await, 3);
    let app =
        tasks::builder("tasks").task(|| Double { blocks: false }).task(|| Double { blocks: true }).build()?;
    let worker = Running::start(&app, NODE).await?;
    assert_eq!(app.send(add::s(1, 2)).await?.get_timeout(DEADLINE).await?, 3);
    let named = Map::from_iter([("color", Value::from("red"))]);
    let call = collect::new("a".to_owned(), None, 3, vec![4.into()], named.clone());
    let bound = app.send(call).await?.get_timeout(DEADLINE).await?;
    assert_eq!(bound, ["a".into(), Value::Null, 3.into(), Value::List(vec![4.into()]), Value::Map(named)]);
    let call = TaskCall::<Vec<Value>>::new("celeriac_released.tasks.collect").arg("a");
    let bound = app.send(call).await?.get_timeout(DEADLINE).await?;
    assert_eq!(bound, ["a".into(), Value::Null, 10.into(), Value::List(Vec::new()), Value::Map(Map::new())]);
    for name in ["tasks.double.async", "tasks.double.blocking"] {
        assert_eq!(app.send(TaskCall::<i64>::new(name).arg(&4)).await?.get_timeout(DEADLINE).await?, 8);
    }
    outcomes(&app).await?;
    let counters = worker.counters.clone();
    let runs = async {
        while counters.rejected.value() < 2 {
            tokio::task::yield_now().await
        }
    };
    timeout(DEADLINE, runs).await.context("ignored and rejected tasks")?;
    worker.stop().await?;
    app.close().await;
    Ok(())
}

/// What becomes of a task that fails, is retried, ignored or rejected.
async fn outcomes(app: &App) -> Result<()> {
    let retried = app.send(end::new("retry".to_owned())).await?.get_timeout(DEADLINE).await?;
    assert_eq!(retried, [Value::from("tasks.end"), 1.into(), "celery".into(), "celery".into(), NODE.into()]);
    let failed = app.send(end::new("fail".to_owned())).await?.get_timeout(DEADLINE).await;
    let Err(ResultError::Task { exception, traceback }) = failed else { bail!("{failed:?}") };
    assert_eq!(exception.to_string(), "ValueError: no luck");
    assert!(traceback.context("a traceback")?.contains("ValueError"));
    for how in ["ignore", "reject"] {
        app.send(end::new(how.to_owned())).await?;
    }
    Ok(())
}

fn options() -> Result<()> {
    let options = TaskOptions {
        max_retries: None,
        default_retry_delay: Duration::from_millis(500),
        autoretry: true,
        retry_backoff: Some(Duration::from_secs(1)),
        retry_backoff_max: Duration::from_secs(60),
        retry_jitter: false,
        acks_late: Some(true),
        acks_on_failure_or_timeout: Some(false),
        ignore_result: Some(true),
        store_errors_even_if_ignored: Some(true),
        track_started: Some(true),
        time_limit: Some(Duration::from_secs(30)),
        soft_time_limit: Some(Duration::from_millis(20_250)),
        rate_limit: Some("30/m".parse()?),
        send_events: false,
        queue: Some("slow".to_owned()),
        priority: Some(9),
        expires: Some(Duration::from_secs(3600)),
        serializer: Some("yaml".to_owned()),
        compression: Some("zstd".to_owned()),
        ..TaskOptions::default()
    };
    assert_eq!(configured().options(), options);
    assert_eq!(add().options(), TaskOptions::default());
    assert_eq!(add().name(), "tasks.add");
    Ok(())
}

fn failures() {
    let failure = Failure {
        kind: "ValueError".to_owned(),
        module: Some("builtins".to_owned()),
        message: "no luck".to_owned(),
        causes: Vec::new(),
        ..Failure::new("ValueError", "no luck")
    };
    assert_eq!(TaskError::new("ValueError", "no luck"), TaskError::Failure(failure.clone()));
    assert_eq!(failure.repr(), "ValueError('no luck')");
    assert_eq!(Failure::celery("Reject", "").module.as_deref(), Some("celery.exceptions"));
    assert_eq!(Failure::from_error(&std::fmt::Error).kind, "Error");
    let error = from_value::<i64>(Value::Null).expect_err("null is no number");
    assert!(ArgumentError::invalid("add", "x", &error).to_string().starts_with("add() argument 'x': "));
}

fn registry() {
    let mut registry = Registry::default();
    registry.add(add());
    registry.declare("tasks.python", TaskOptions::default());
    assert_eq!(registry.names(), ["tasks.add", "tasks.python"]);
    assert!(registry.task("tasks.add").is_some_and(|task| task.task.name() == "tasks.add"));
}

/// A task without the macro.
struct Double {
    blocks: bool,
}

impl NativeTask for Double {
    fn name(&self) -> &str {
        if self.blocks { "tasks.double.blocking" } else { "tasks.double.async" }
    }

    fn options(&self) -> TaskOptions {
        TaskOptions::default()
    }

    fn prepare(&self, _: &Task, args: Vec<Value>, _: Map) -> Result<Run, ArgumentError> {
        let number = args.first().and_then(Value::as_i64);
        let number = number.ok_or_else(|| ArgumentError::new("double() takes a number"))?;
        let double = move || Ok(Value::from(2 * number));
        Ok(if self.blocks {
            Run::Blocking(Box::new(double))
        } else {
            Run::Async(Box::pin(async move { double() }))
        })
    }
}
