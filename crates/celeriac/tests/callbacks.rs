//! Which arguments the callbacks of `link` and `link_error` get.

use celeriac::testing::TestApp;
use celeriac::{App, TaskCall, TaskError, Value};

use crate::tasks::add;

#[celeriac::task]
async fn fail() -> Result<i64, TaskError> {
    Err(TaskError::new("ValueError", "it broke"))
}

#[celeriac::task(name = "collect")]
async fn collect(#[args] all: Vec<Value>) -> Vec<Value> {
    all
}

/// What the callback with the id `callback` returns.
async fn called_back(call: TaskCall<i64>) -> Value {
    let app = TestApp::new(App::builder("test").task(add).task(fail).task(collect)).unwrap();
    app.send(call.task_id("first")).await.unwrap();
    app.start_worker().await;
    app.result("callback").get().await.unwrap()
}

#[tokio::test]
async fn a_call_with_all_its_arguments_gets_no_further_one() {
    let complete = || add::new(5, 5).task_id("callback");
    assert_eq!(called_back(add::new(1, 2).link(complete())).await, 10.into());
    assert_eq!(called_back(fail::new().link_error(complete())).await, 10.into());
}

#[tokio::test]
async fn all_other_calls_get_the_result_or_the_id_first() {
    assert_eq!(called_back(add::new(1, 2).link(add::s(5).task_id("callback"))).await, 8.into());
    for open in [TaskCall::new("collect").arg(&5), collect::new(vec![5.into()])] {
        let (open, with) = (open.task_id("callback"), |first| Value::List(vec![first, 5.into()]));
        assert_eq!(called_back(add::new(1, 2).link(open.clone())).await, with(3.into()));
        assert_eq!(called_back(fail::new().link_error(open)).await, with("first".into()));
    }
}
