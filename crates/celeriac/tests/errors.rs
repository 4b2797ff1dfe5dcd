//! The kinds of errors that tasks return, and which of them are retried.

mod requests;

use std::error::Error;
use std::io;
use std::time::Duration;

use anyhow::Context;
use celeriac::testing::TestApp;
use celeriac::{App, State, Task, TaskCall, TaskError};

#[derive(Debug, thiserror::Error)]
enum Shop {
    #[error("the bank is away")]
    Bank(#[source] io::Error),
    #[error("the card is declined")]
    Declined,
}

fn bank() -> Shop {
    Shop::Bank(io::Error::other("no route"))
}

#[celeriac::task]
async fn by_anyhow() -> anyhow::Result<()> {
    Err(bank()).context("cannot charge")
}

#[celeriac::task]
async fn boxed() -> Result<(), Box<dyn Error>> {
    Err(bank())?
}

#[celeriac::task]
fn boxed_for_threads() -> Result<(), Box<dyn Error + Send + Sync>> {
    Err(bank())?
}

#[celeriac::task]
async fn converted() -> Result<(), TaskError> {
    by_anyhow::run().await.map_err(TaskError::other)
}

#[celeriac::task]
async fn text() -> Result<(), String> {
    Err("plain".to_owned())
}

#[celeriac::task]
async fn builtin() -> anyhow::Result<()> {
    Err(anyhow::Error::from(TaskError::new("KeyError", "k").into_error()).context("while reading"))
}

#[celeriac::task(retry_if = |error| matches!(error, Shop::Bank(_)), max_retries = 2, retry_backoff = 10, retry_jitter = false)]
async fn own(declined: bool) -> Result<(), Shop> {
    Err(if declined { Shop::Declined } else { bank() })
}

#[celeriac::task(autoretry_for = (std::fmt::Error, io::Error), max_retries = 1)]
fn by_cause(declined: bool) -> anyhow::Result<()> {
    Err(if declined { Shop::Declined } else { bank() }).context("cannot charge")
}

#[celeriac::task]
async fn asks(task: Task) -> anyhow::Result<u32> {
    if task.retries() == 0 {
        return Err(
            anyhow::Error::from(task.retry_in(Duration::from_secs(5)).into_error()).context("not yet")
        );
    }
    Ok(task.retries())
}

fn app() -> TestApp {
    let builder = App::builder("test").task(by_anyhow).task(boxed).task(boxed_for_threads).task(converted);
    TestApp::new(builder.task(text).task(builtin).task(own).task(by_cause).task(asks)).unwrap()
}

/// The stored traceback after its first two lines, and the countdowns of the retries in seconds.
async fn failure(call: TaskCall<()>) -> (String, Vec<u64>) {
    let app = app();
    let result = app.send(call).await.unwrap();
    app.run_until_idle().await;
    let meta = result.meta().await.unwrap();
    assert_eq!(meta.state, State::Failure);
    let lines: Vec<_> = meta.traceback.as_deref().unwrap().lines().skip(2).map(str::trim).collect();
    (lines.join(" / "), app.sent().iter().filter_map(|sent| Some(sent.countdown?.as_secs())).collect())
}

const CHARGE: &str = "caused by: no route / caused by: the bank is away / Error: cannot charge";

#[tokio::test(start_paused = true)]
async fn the_traceback_has_the_chain_of_causes() {
    let away = "caused by: no route / Error: the bank is away";
    for (call, expected) in [
        (by_anyhow::new(), CHARGE),
        (converted::new(), CHARGE),
        (boxed::new(), away),
        (boxed_for_threads::new(), away),
        (text::new(), "Error: plain"),
        (builtin::new(), "caused by: k / KeyError: while reading"),
    ] {
        assert_eq!(failure(call).await, (expected.to_owned(), vec![]));
    }
}

#[tokio::test(start_paused = true)]
async fn only_the_chosen_errors_are_retried() {
    assert_eq!(failure(own::new(true)).await, ("Shop: the card is declined".to_owned(), vec![]));
    assert_eq!(
        failure(own::new(false)).await,
        ("caused by: no route / Shop: the bank is away".to_owned(), vec![10, 20])
    );
    assert_eq!(failure(by_cause::new(true)).await.1, [0; 0]);
    assert_eq!(failure(by_cause::new(false)).await, (CHARGE.to_owned(), vec![180]));
}

#[tokio::test(start_paused = true)]
async fn a_retry_has_the_causes_too() {
    let app = app();
    let result = app.send(own::new(false)).await.unwrap();
    app.start_worker().await;
    tokio::time::sleep(Duration::from_secs(5)).await;
    let meta = result.meta().await.unwrap();
    assert_eq!(meta.state, State::Retry);
    assert!(meta.traceback.unwrap().contains("caused by: no route"));
}

#[tokio::test(start_paused = true)]
async fn a_request_for_a_retry_passes_through_anyhow() {
    let app = app();
    app.start_worker().await;
    assert_eq!(app.send(asks::new()).await.unwrap().get().await, Ok(1));
}
