//! Tasks whose own types have the names of celeriac's, or of a `Result`.

use celeriac::extract::State;
use celeriac::testing::TestApp;
use celeriac::{App, AppBuilder, ResultError, Task, TaskError};
use serde::{Deserialize, Serialize};

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct SearchResult {
    hits: u32,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct PagedResult<T>(Vec<T>);

type TaskResult<T> = Result<T, TaskError>;
type CountResult = anyhow::Result<u32>;

#[celeriac::task]
async fn search(hits: u32) -> SearchResult {
    SearchResult { hits }
}

#[celeriac::task]
fn page(found: SearchResult) -> PagedResult<u32> {
    PagedResult(vec![found.hits])
}

#[celeriac::task]
fn checked(hits: u32) -> TaskResult<SearchResult> {
    if hits == 0 { Err(TaskError::new("LookupError", "no hits")) } else { Ok(SearchResult { hits }) }
}

#[celeriac::task]
async fn count(text: String) -> CountResult {
    Ok(text.parse()?)
}

mod model {
    #[derive(serde::Serialize, serde::Deserialize)]
    pub struct Task(pub String);

    #[celeriac::task]
    pub async fn length(item: Task) -> usize {
        item.0.len()
    }
}

mod prelude {
    pub use celeriac::Task;
}

#[celeriac::task]
async fn title(task: model::Task) -> String {
    task.0
}

#[celeriac::task(name = "mixed")]
fn mixed(this: Task, item: model::Task, number: State<u8>, same: prelude::Task) -> String {
    format!("{} {} {} {}", this.name(), item.0, number.0, same.name())
}

async fn start(builder: AppBuilder) -> TestApp {
    let app = TestApp::new(builder).unwrap();
    app.start_worker().await;
    app
}

#[tokio::test]
async fn only_a_real_result_can_fail() {
    let app = start(App::builder("test").task(search).task(page).task(checked).task(count)).await;
    assert_eq!(
        app.start(search::new(3).then(page::s())).await.unwrap().get().await,
        Ok(PagedResult(vec![3]))
    );
    assert_eq!(app.send(checked::new(1)).await.unwrap().get().await, Ok(SearchResult { hits: 1 }));
    assert_eq!(app.send(count::new("7".to_owned())).await.unwrap().get().await, Ok(7));
    let by_alias = app.send(checked::new(0)).await.unwrap().get().await.unwrap_err();
    let by_anyhow = app.send(count::new(String::new())).await.unwrap().get().await.unwrap_err();
    assert!(matches!((by_alias, by_anyhow), (ResultError::Task { .. }, ResultError::Task { .. })));
}

#[tokio::test]
async fn a_programs_own_task_type_is_an_argument() {
    let app = start(App::builder("test").task(title).task(model::length).task(mixed).state(5_u8)).await;
    let item = || model::Task("shop".to_owned());
    assert_eq!(app.send(title::new(item())).await.unwrap().get().await.unwrap(), "shop");
    assert_eq!(app.send(model::length::new(item())).await.unwrap().get().await, Ok(4));
    assert_eq!(app.send(mixed::new(item())).await.unwrap().get().await.unwrap(), "mixed shop 5 mixed");
}
