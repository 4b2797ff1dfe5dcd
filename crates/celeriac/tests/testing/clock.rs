//! A `TestApp` makes tasks due without tokio's paused clock.

use std::time::Duration;

use celeriac::testing::TestApp;
use celeriac::{App, AsyncResult, State, Task};

const HOUR: Duration = Duration::from_secs(3600);

#[celeriac::task(autoretry, retry_backoff = 3600, retry_backoff_max = 86400, retry_jitter = false)]
async fn flaky(task: Task, failures: u32) -> Result<(), String> {
    if task.retries() < failures { Err("busy".to_owned()) } else { Ok(()) }
}

#[celeriac::task(unique, concurrency_limit = 1, autoretry, default_retry_delay = 3600)]
async fn limited(task: Task, number: u32) -> Result<u32, String> {
    if task.retries() == 0 { Err("busy".to_owned()) } else { Ok(number) }
}

async fn state<T>(result: &AsyncResult<T>) -> State {
    result.state().await.unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn it_advances_from_one_backoff_to_the_next() {
    let app = TestApp::new(App::builder("test").task(flaky)).unwrap();
    let result = app.send(flaky::new(3)).await.unwrap();
    app.run_due().await;
    assert_eq!((app.sent().len(), state(&result).await), (2, State::Retry));
    app.advance(HOUR / 2).await;
    assert_eq!(app.sent().len(), 2);
    // The retries are due after 1, 3 and 7 hours.
    app.advance(5 * HOUR / 2).await;
    assert_eq!((app.sent().len(), state(&result).await), (4, State::Retry));
    app.advance(4 * HOUR).await;
    assert_eq!(state(&result).await, State::Success);
}

#[tokio::test]
async fn countdowns_and_expiry_follow_the_advanced_clock() {
    let app = TestApp::new(App::builder("test").task(flaky)).unwrap();
    let in_time = app.send(flaky::new(0).countdown(HOUR).expires(2 * HOUR)).await.unwrap();
    let expired = app.send(flaky::new(0).countdown(3 * HOUR).expires(2 * HOUR)).await.unwrap();
    let later = app.send(flaky::new(0).countdown(25 * HOUR)).await.unwrap();
    app.advance(24 * HOUR).await;
    let states = [state(&in_time).await, state(&expired).await, state(&later).await];
    assert_eq!(states, [State::Success, State::Revoked, State::Pending]);
}

#[tokio::test]
async fn limited_tasks_are_retried_too() {
    let app = TestApp::new(App::builder("test").task(limited)).unwrap();
    let results = [app.send(limited::new(1)).await.unwrap(), app.send(limited::new(2)).await.unwrap()];
    app.advance(HOUR).await;
    for result in results {
        assert_eq!(state(&result).await, State::Success);
    }
}
