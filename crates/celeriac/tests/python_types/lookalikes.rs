//! A program's own JSON with the keys `__type__` and `__value__`, which kombu uses for Python's types.

use celeriac::testing::TestApp;
use celeriac::workflow::{chord, signature};
use celeriac::{App, Map, Task, TaskCall, TaskError};
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};

#[celeriac::task(name = "echo", default_retry_delay = 0)]
async fn echo(task: Task, body: Json) -> Result<Json, TaskError> {
    if task.retries() == 0 { Err(task.retry()) } else { Ok(body) }
}

fn bodies() -> [Json; 4] {
    let order = json!({"__type__": "order", "__value__": 1});
    let nested = json!({"all": [{"__type__": null, "__value__": {"first": order, "face": "\u{1F600}"}}]});
    let misfits = json!([{"__type__": "date", "__value__": 7}, {"__type__": "uuid", "__value__": "a"}]);
    [json!({"__type__": "own", "__value__": order}), order, nested, misfits]
}

async fn arrives_unchanged(broker: &str, results: &str) {
    let app = App::builder("test").broker(broker).result_backend(results).task(echo).build().unwrap();
    let calls = async {
        for body in bodies() {
            let call = || echo::new(body.clone());
            assert_eq!(app.send(call()).await.unwrap().get().await.unwrap(), body);
            let chain = call().then(echo::s()).then(call()).then(echo::s());
            assert_eq!(app.start(chain).await.unwrap().get().await.unwrap(), body);
            let both = chord([call(), call()], signature::<Json>("echo"));
            assert_eq!(app.start(both).await.unwrap().get().await.unwrap(), json!([body, body]));
        }
    };
    tokio::select! {
        ended = app.worker().run() => panic!("{ended:?}"),
        () = calls => {}
    }
}

#[tokio::test]
async fn it_passes_retries_chains_and_chords() {
    arrives_unchanged("memory://lookalikes", "memory://lookalikes").await;
    let folder = tempfile::tempdir().unwrap();
    let file = |name| format!("sqlite:{}", folder.path().join(name).display());
    arrives_unchanged(&file("queue.db"), &file("results.db")).await;
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(tag = "__type__", content = "__value__", rename_all = "lowercase")]
enum Field {
    Order(u64),
    Date(String),
}

#[derive(Serialize, Deserialize)]
struct Filter {
    limit: Option<u32>,
}

#[celeriac::task]
async fn fields(fields: Vec<Field>) -> Vec<Field> {
    fields
}

#[celeriac::task(name = "search")]
async fn search(_filter: Filter) {}

#[tokio::test(start_paused = true)]
async fn a_struct_gets_it_only_by_fields_of_these_names() {
    let app = TestApp::new(App::builder("test").task(fields).task(search)).unwrap();
    let sent = vec![Field::Order(1), Field::Date("tomorrow".to_owned())];
    let result = app.send(fields::new(sent.clone())).await.unwrap();
    let refused = app.send(TaskCall::<()>::new("search").arg(&Field::Order(1))).await.unwrap();
    app.run_until_idle().await;
    assert_eq!(result.get().await, Ok(sent));
    assert!(app.result::<Vec<Filter>>(result.id()).get().await.is_err());
    assert!(refused.get().await.unwrap_err().to_string().contains("unsupported __type__"));
}

#[derive(Serialize, Deserialize)]
struct Query {
    #[serde(flatten)]
    filter: Filter,
}

#[tokio::test(start_paused = true)]
async fn a_flattened_struct_does_not_take_it_for_empty() {
    let app = TestApp::new(App::builder("test").task(fields)).unwrap();
    let result = app.send(fields::new(vec![Field::Order(1)])).await.unwrap();
    app.run_until_idle().await;
    let error = app.result::<Vec<Query>>(result.id()).get().await.err().unwrap();
    assert!(error.to_string().contains("unsupported __type__"), "{error}");
    let maps = app.result::<Vec<std::collections::BTreeMap<String, Json>>>(result.id()).get().await.unwrap();
    assert_eq!(maps[0]["__type__"], "order");
}

#[celeriac::task]
async fn keywords(#[kwargs] all: Map) -> Vec<String> {
    all.into_iter().map(|(name, _)| name.into_owned()).collect()
}

#[tokio::test(start_paused = true)]
async fn keywords_may_have_these_names() {
    let app = TestApp::new(App::builder("test").task(keywords)).unwrap();
    let call = keywords::new(Map::new()).kwarg("__type__", "order").kwarg("__value__", &1);
    let result = app.send(call).await.unwrap();
    app.run_until_idle().await;
    assert_eq!(result.get().await.unwrap(), ["__type__", "__value__"]);
}

#[tokio::test(start_paused = true)]
async fn a_test_sees_the_call() {
    let app = TestApp::new(App::builder("test").task(echo)).unwrap();
    let [body, ..] = bodies();
    app.send(echo::new(body.clone())).await.unwrap();
    let sent = app.assert_sent(echo::new(body.clone()));
    assert_eq!(sent.args, [celeriac::to_value(&body).unwrap()]);
}
