//! A request to the worker, such as a retry, keeps its meaning inside other errors. Time limits and `autoretry`.

use std::error::Error;
use std::io;
use std::time::Duration;

use anyhow::{Context, anyhow, bail};
use celeriac::testing::TestApp;
use celeriac::{App, State, Task, TaskError};

#[derive(Debug, thiserror::Error)]
enum Own {
    #[error(transparent)]
    Other(#[from] anyhow::Error),
}

fn twice(task: &Task) -> anyhow::Result<u32> {
    if task.retries() < 2 { Err(task.retry().into()) } else { Ok(task.retries()) }
}

#[celeriac::task]
async fn by_anyhow(task: Task, way: u8) -> anyhow::Result<u32> {
    match way {
        _ if task.retries() == 2 => Ok(2),
        0 => twice(&task),
        1 => twice(&task).context("not yet"),
        2 => bail!(task.retry()),
        3 => Err(task.retry())?,
        4 => Err(anyhow!(Box::<dyn Error + Send + Sync>::from(task.retry()))),
        _ => Err(io::Error::other(task.retry()).into()),
    }
}

#[celeriac::task]
fn boxed(task: Task) -> Result<u32, Box<dyn Error>> {
    Ok(twice(&task)?)
}

#[celeriac::task]
async fn converted(task: Task) -> Result<u32, TaskError> {
    twice(&task).map_err(TaskError::other)
}

#[celeriac::task]
async fn own(task: Task) -> Result<u32, Own> {
    Ok(twice(&task)?)
}

#[celeriac::task]
async fn replaced(task: Task) -> anyhow::Result<u32> {
    task.replace::<_, anyhow::Error>(own::new()).context("replaced")
}

#[tokio::test(start_paused = true)]
async fn a_retry_passes_through_every_kind_of_error() {
    let builder = App::builder("test").task(by_anyhow).task(boxed).task(converted).task(own).task(replaced);
    let app = TestApp::new(builder).unwrap();
    let others = [boxed::new(), converted::new(), own::new(), replaced::new()];
    for (index, call) in (0..6).map(by_anyhow::new).chain(others).enumerate() {
        let result = app.send(call).await.unwrap();
        app.run_until_idle().await;
        assert_eq!(result.get().await, Ok(2), "call {index}");
    }
}

#[test]
fn the_other_requests_pass_too() {
    for request in [TaskError::Ignore, TaskError::Reject { requeue: true, reason: "later".to_owned() }] {
        let error = || anyhow::Error::from(request.clone());
        assert_eq!(TaskError::other(error().context("on its way")), request);
        assert_eq!(TaskError::from(Own::from(error())), request);
    }
}

#[celeriac::task(autoretry, max_retries = 2)]
async fn hangs() {
    std::future::pending::<()>().await;
}

#[tokio::test(start_paused = true)]
async fn autoretry_retries_the_soft_time_limit_but_not_the_hard_one() {
    let (soft, hard) = (Duration::from_secs(5), Duration::from_secs(9));
    let call = hangs::new().time_limit(hard);
    for (call, runs, kind) in
        [(call.clone().soft_time_limit(soft), 3, "SoftTimeLimitExceeded"), (call, 1, "TimeLimitExceeded")]
    {
        let app = TestApp::new(App::builder("test").task(hangs)).unwrap();
        let result = app.send(call).await.unwrap();
        app.run_until_idle().await;
        let meta = result.meta().await.unwrap();
        assert_eq!((app.sent().len(), &*meta.exception().unwrap().kind), (runs, kind));
        assert_eq!(meta.state, State::Failure);
    }
}
