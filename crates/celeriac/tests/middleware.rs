//! Middleware around async and blocking tasks.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use celeriac::extract::{Extension, State};
use celeriac::testing::TestApp;
use celeriac::{App, AppBuilder, Next, Task, TaskError, Value};

type Log = Arc<Mutex<Vec<String>>>;

#[derive(Clone)]
struct Transaction(Log);

#[celeriac::task]
async fn write(Extension(transaction): Extension<Transaction>, how: String) -> Result<i64, TaskError> {
    transaction.0.lock().unwrap().push("write".to_owned());
    match &*how {
        "fail" => Err(TaskError::new("ValueError", "no")),
        "panic" => panic!("oh"),
        "hang" => std::future::pending().await,
        _ => Ok(1),
    }
}

#[celeriac::task]
fn blocking(transaction: Extension<Transaction>, State(runtime): State<tokio::runtime::Handle>) -> i64 {
    transaction.0.0.lock().unwrap().push("write".to_owned());
    // This panics on a thread that drives async code.
    runtime.block_on(async { 1 })
}

/// Blocking code cannot be dropped at the soft limit, so it does not fail there.
#[celeriac::task(soft_time_limit = 0.01)]
fn slow(State(gate): State<Arc<std::sync::Barrier>>) -> i64 {
    gate.wait();
    gate.wait();
    1
}

async fn transaction(task: Task, next: Next) -> Result<Value, TaskError> {
    let log = task.state::<Log>().unwrap();
    task.insert_extension(Transaction(log.clone()));
    let outcome = next.run().await;
    log.lock().unwrap().push(
        outcome.as_ref().map_or_else(
            |error| format!("rollback: {}", error.clone().into_error()),
            |_| "commit".to_owned(),
        ),
    );
    outcome
}

fn builder(log: &Log) -> AppBuilder {
    let outer = |task: Task, next: Next| async move {
        task.state::<Log>().unwrap().lock().unwrap().push("outer".to_owned());
        next.run().await.map(|value| Value::from(value.as_i64().unwrap() + 10))
    };
    let builder = App::builder("test").task(write).task(blocking).state(tokio::runtime::Handle::current());
    builder.state(log.clone()).middleware(outer).middleware(transaction)
}

#[tokio::test(start_paused = true)]
async fn middleware_sees_and_decides_each_outcome() {
    let log = Log::default();
    let app = TestApp::new(builder(&log)).unwrap();
    app.start_worker().await;
    let write = |how: &str| write::new(how.to_owned()).time_limit(Duration::from_secs(9));
    for (call, outcome, steps) in [
        (write("well"), Ok(11), "outer, write, commit"),
        (blocking::new(), Ok(11), "outer, write, commit"),
        (write("fail"), Err("ValueError: no"), "outer, write, rollback: no"),
        (write("panic"), Err("Panic: oh"), "outer, write, rollback: oh"),
        (write("hang"), Err("TimeLimitExceeded: 9"), "outer, write"),
    ] {
        let got = app.send(call).await.unwrap().get().await;
        assert_eq!(got.map_err(|error| error.to_string()), outcome.map_err(str::to_owned));
        assert_eq!(std::mem::take(&mut *log.lock().unwrap()).join(", "), steps);
    }
}

#[tokio::test(start_paused = true)]
async fn middleware_does_not_change_the_soft_limit_of_blocking_code() {
    let gate = Arc::new(std::sync::Barrier::new(2));
    let app = TestApp::new(builder(&Log::default()).task(slow).state(gate.clone())).unwrap();
    app.start_worker().await;
    let result = app.send(slow::new()).await.unwrap();
    let pass = || {
        tokio::task::spawn_blocking({
            let gate = gate.clone();
            move || gate.wait()
        })
    };
    pass().await.unwrap();
    tokio::time::advance(Duration::from_secs(1)).await;
    tokio::task::yield_now().await;
    pass().await.unwrap();
    assert_eq!(result.get().await, Ok(11));
}

#[tokio::test]
async fn a_missing_extension_fails_the_task() {
    let app = TestApp::new(App::builder("test").task(write)).unwrap();
    app.start_worker().await;
    let error = app.send(write::new(String::new())).await.unwrap().get().await.unwrap_err();
    assert!(
        error.to_string().ends_with("has no extension of type quick::middleware::Transaction"),
        "{error}"
    );
}

#[tokio::test(start_paused = true)]
async fn a_replacement_is_sent_only_if_middleware_succeeds() {
    #[celeriac::task]
    async fn hand_over(task: Task) -> Result<i64, TaskError> {
        task.replace(write::new(String::new()))
    }
    for commits in [true, false] {
        let builder =
            App::builder("test").task(hand_over).task(write).middleware(move |task, next| async move {
                let log = Log::default();
                task.insert_extension(Transaction(log.clone()));
                let value = next.run().await?;
                drop(task.take_extension::<Transaction>());
                assert_eq!(Arc::strong_count(&log), 1);
                if commits { Ok(value) } else { Err(TaskError::new("OSError", "no commit")) }
            });
        let app = TestApp::new(builder).unwrap();
        let result = app.send(hand_over::new()).await.unwrap();
        app.run_until_idle().await;
        let expected = if commits { (2, Ok(1)) } else { (1, Err("OSError: no commit".to_owned())) };
        assert_eq!((app.sent().len(), result.get().await.map_err(|error| error.to_string())), expected);
    }
}
