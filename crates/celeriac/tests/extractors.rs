//! Parameters that the worker provides.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use celeriac::extract::State;
use celeriac::testing::TestApp;
use celeriac::workflow::group;
use celeriac::{App, SendError, Task, TaskCall};

#[derive(Clone)]
struct Prefix(&'static str);

type Total = Arc<AtomicI64>;

#[celeriac::task]
async fn unpacked(x: i64, State(total): State<Total>, y: i64) -> i64 {
    total.fetch_add(x + y, Ordering::Relaxed) + x + y
}

#[celeriac::task(name = "named")]
fn named(prefix: State<Prefix>, text: String, total: State<Total>, task: Task) -> String {
    format!("{}{text} {} {}", prefix.0.0, total.load(Ordering::Relaxed), task.name())
}

#[celeriac::task]
async fn forward(app: celeriac::extract::State<App>) -> Result<[String; 2], SendError> {
    let (call, workflow) =
        (app.send(unpacked::new(1, 1)).await?, app.start(group([unpacked::new(0, 0)])).await?);
    Ok([call.id().to_owned(), workflow.results()[0].id().to_owned()])
}

/// A program that was written before extractors.
mod released {
    #[derive(serde::Serialize, serde::Deserialize)]
    pub struct State<T>(pub T);

    #[celeriac::task(bind)]
    pub async fn own(task: celeriac::Task, state: State<i64>, other: i64) -> i64 {
        state.0 + other + i64::from(task.retries())
    }
}

#[tokio::test]
async fn tasks_share_state_and_callers_do_not_see_it() {
    let total = Total::default();
    let builder = App::builder("test").task(unpacked).task(named).task(forward);
    let app = TestApp::new(builder.state(total.clone()).state(Prefix("> "))).unwrap();
    app.start_worker().await;
    assert_eq!(app.send(unpacked::new(1, 2)).await.unwrap().get().await, Ok(3));
    let parent = app.send(forward::new()).await.unwrap();
    for child in parent.get().await.unwrap().map(|id| app.result::<i64>(id)) {
        child.get().await.unwrap();
        assert_eq!(child.meta().await.unwrap().parent_id.as_deref(), Some(parent.id()));
    }
    for call in [named::new("a".to_owned()), TaskCall::new("named").kwarg("text", "a")] {
        assert_eq!(app.send(call).await.unwrap().get().await.unwrap(), "> a 5 named");
    }
    assert_eq!(unpacked::run(1, State(total), 1).await, 7);
}

#[test]
fn missing_state_names_the_task_and_the_type() {
    let error = App::builder("test").task(named).state(Total::default()).build().unwrap_err().to_string();
    assert!(error.contains("the task named takes State<quick::extractors::Prefix>"), "{error}");
}

#[tokio::test]
async fn state_survives_other_settings() {
    let app = App::builder("test").task(unpacked).state(Total::default()).build().unwrap();
    let app = TestApp::new(&app.with_config(app.config().clone()).unwrap()).unwrap();
    app.start_worker().await;
    assert_eq!(app.send(unpacked::new(1, 2)).await.unwrap().get().await, Ok(3));
}

#[tokio::test]
async fn a_programs_own_state_type_stays_an_argument() {
    let app = TestApp::new(App::builder("test").task(released::own)).unwrap();
    app.start_worker().await;
    assert_eq!(app.send(released::own::new(released::State(1), 2)).await.unwrap().get().await, Ok(3));
}
