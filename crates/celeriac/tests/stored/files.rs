//! A queue, results and the state of a worker, in SQLite. They must open with all that is in them.

use std::collections::HashMap;
use std::fs;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result};
use celeriac::{App, Exception, Map, ResultError, Settings, State, TaskMeta, Value};
use celeriac_testkit::{TempDir, workspace_root};

use crate::running::{DEADLINE, Running};
use crate::tasks::add;

const NODE: &str = "w3@released";
/// The revokes in the file are older than a worker keeps them by default.
const CENTURY: Duration = Duration::from_secs(100 * 365 * 86_400);

#[celeriac::task(name = "tasks.echo")]
async fn echo(value: Value) -> Value {
    value
}

#[tokio::test(flavor = "multi_thread")]
async fn the_files_of_each_commit_open_whole() -> Result<()> {
    for commit in fs::read_dir(workspace_root().join("tests/stored/files"))? {
        let files = commit?.path();
        check_folder(&files).await.with_context(|| files.display().to_string())?;
    }
    Ok(())
}

async fn check_folder(files: &Path) -> Result<()> {
    let folder = TempDir::new();
    // Opening them changes them.
    for file in fs::read_dir(files)? {
        let file = file?;
        fs::copy(file.path(), folder.path().join(file.file_name()))?;
    }
    let expected = Expected::read(&folder.path().join("expected.txt"))?;
    let file = |name: &str| format!("sqlite:{}", folder.path().join(name).display());
    let results = file("results.sqlite");
    let app = |broker: String| {
        App::builder("files").broker(broker).result_backend(&results).task(add).task(echo).config(|config| {
            config.accept_content = vec!["json".to_owned(), "msgpack".to_owned()];
        })
    };
    let state = folder.path().join("state.sqlite");
    results_are_there(&app("memory://files".to_owned()).build()?, &expected)
        .await
        .context("results.sqlite")?;
    state_is_there(&app("memory://files".to_owned()).build()?, &state, &expected)
        .await
        .context("state.sqlite")?;
    tasks_run(&app(file("queue.sqlite")).build()?, &state, &expected).await.context("queue.sqlite")
}

/// What the files have, by name: ids of calls and numbers.
struct Expected(HashMap<String, String>);

impl Expected {
    fn read(path: &Path) -> Result<Self> {
        let text = fs::read_to_string(path)?;
        let pairs = text.lines().filter_map(|line| line.split_once(' '));
        Ok(Expected(pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect()))
    }

    fn get(&self, name: &str) -> Result<&str> {
        self.0.get(name).map(String::as_str).with_context(|| format!("expected.txt has no {name}"))
    }
}

async fn results_are_there(app: &App, expected: &Expected) -> Result<()> {
    let meta =
        async |name: &str| -> Result<TaskMeta> { Ok(app.result::<Value>(expected.get(name)?).meta().await?) };
    let succeeded = meta("succeeded").await?;
    assert_eq!((&succeeded.state, &succeeded.result), (&State::Success, &Value::Int(5)));
    assert!(succeeded.date_done.is_some());
    let extended = succeeded.extended.context("the description of the call")?;
    assert_eq!((extended.name.as_deref(), extended.retries), (Some("tasks.add"), Some(0)));
    assert_eq!(
        (extended.worker.as_deref(), extended.queue.as_deref()),
        (Some("w1@released"), Some("celery"))
    );
    assert_eq!(
        (extended.args, extended.kwargs),
        (Value::List(vec![2.into(), 3.into()]), Value::Map(Map::new()))
    );
    let failed = meta("failed").await?;
    assert_eq!(failed.exception(), Some(Exception::new("ValueError", "builtins", "no luck")));
    assert!(failed.traceback.is_some_and(|traceback| traceback.contains("ValueError")));
    let retried = meta("retried").await?;
    assert_eq!((retried.result, retried.extended.and_then(|call| call.retries)), (Value::Int(1), Some(1)));
    let list = Value::List(vec![2.5.into(), Value::Null]);
    let value = Map::from_iter([("text", Value::from("Grüße")), ("list", list)]);
    assert_eq!(meta("echoed").await?.result, Value::Map(value));
    let interrupted = meta("interrupted").await?;
    let hostname = interrupted.result.as_map().and_then(|result| result.get("hostname"));
    assert_eq!((interrupted.state, hostname), (State::Started, Some(&Value::from("w2@released"))));
    app.close().await;
    Ok(())
}

/// Starts a worker that has nothing to do: all that it knows is from the file.
async fn state_is_there(app: &App, state: &Path, expected: &Expected) -> Result<()> {
    let worker = Running::start_with(app, settings(app, state)).await?;
    let inspect = app.control().destination([NODE]).timeout(DEADLINE).inspect();
    let revoked = inspect.revoked().await?;
    assert_eq!(revoked.get(NODE), Some(&Value::List(vec![expected.get("revoked")?.into()])));
    let stats = inspect.stats().await?;
    let total = stats.get(NODE).and_then(Value::as_map).and_then(|stats| stats.get("total"));
    assert_eq!(
        total,
        Some(&Value::Map(Map::from_iter([("tasks.add", Value::Int(1)), ("tasks.echo", Value::Int(1))])))
    );
    assert_eq!(worker.counters.started.value(), 2);
    let clock = inspect.clock().await?;
    let clock = clock.get(NODE).and_then(Value::as_map).and_then(|answer| answer.get("clock")?.as_i64());
    assert!(clock > Some(expected.get("clock")?.parse()?), "{clock:?}");
    let stamps = Map::from_iter([("customer", Value::from("7"))]);
    let stamped = add::new(1, 2)
        .header("stamped_headers", Value::List(vec!["customer".into()]))
        .header("stamps", stamps);
    let outcome = app.send(stamped).await?.get_timeout(DEADLINE).await;
    assert!(matches!(outcome, Err(ResultError::Revoked(_))), "{outcome:?}");
    worker.stop().await?;
    app.close().await;
    Ok(())
}

/// Every task that waits in the queues runs, and so does the one that a killed worker held.
async fn tasks_run(app: &App, state: &Path, expected: &Expected) -> Result<()> {
    let worker = Running::start_with(app, settings(app, state)).await?;
    let values: [(&str, Value); 4] =
        [("waiting", 7.into()), ("due", 8.into()), ("packed", "packed".into()), ("held", "held".into())];
    for (name, value) in values {
        let result = app.result::<Value>(expected.get(name)?).get_timeout(DEADLINE).await;
        assert_eq!(result.with_context(|| name.to_owned())?, value);
    }
    let revoked = app.result::<Value>(expected.get("revoked")?).get_timeout(DEADLINE).await;
    assert!(matches!(revoked, Err(ResultError::Revoked(_))), "{revoked:?}");
    worker.stop().await?;
    assert_eq!(app.control().purge().await?, 0, "tasks that are left");
    app.close().await;
    Ok(())
}

fn settings(app: &App, state: &Path) -> Settings {
    Settings {
        hostname: NODE.to_owned(),
        consume_from: vec!["celery".to_owned(), "later".to_owned()],
        statedb: Some(state.to_owned()),
        revoke_expires: CENTURY,
        ..app.settings().clone()
    }
}
