//! A worker passes on the later steps of a chain as text, and decodes them only where it needs them.

use celeriac::testing::TestApp;
use celeriac::workflow::{IntoWorkflow, Workflow};
use celeriac::{App, State, Value};
use celeriac_protocol::{Body, TaskHeaders, TaskMessage};
use celeriac_testkit::TempDir;

use crate::tasks::add;

/// The spaces would be lost if the worker decoded the steps.
#[tokio::test]
async fn later_steps_are_sent_on_byte_for_byte() {
    let later = r#"{ "task" : "fourth" , "args" : [ "],\"" ] }, { "task" : "third" }"#;
    let next = r#"{"task": "second", "options": {"queue": "python"}}"#;
    let folder = TempDir::new();
    let url = format!("sqlite:{}", folder.path().join("all.db").display());
    let app = App::builder("test").broker(&url).result_backend(&url).task(add).build().unwrap();
    // This declares the queue.
    app.send(add::new(0, 0)).await.unwrap();
    let headers = TaskHeaders::new("tasks.add", "first");
    let mut first = TaskMessage::new(headers, &Body::default(), celeriac::Serializer::Json, None).unwrap();
    first.body.data = format!(r#"[[1, 2], {{}}, {{"chain": [{later}, {next}]}}]"#).into();
    app.producer().send_to_queue("celery", first).await.unwrap();
    tokio::spawn(app.worker().run());

    assert_eq!(app.result("first").get().await, Ok(3));
    let waiting = app.transport().connect().await.unwrap().browse("python", 1).await.unwrap();
    let expected =
        format!(r#"[[3],{{}},{{"callbacks":null,"errbacks":null,"chain":[{later}],"chord":null}}]"#);
    assert_eq!(str::from_utf8(&waiting[0].body), Ok(&*expected));
}

fn five_more(start: Workflow<i64>) -> Workflow<i64> {
    (0..5).fold(start, |steps, step| steps.then(add::s(1).task_id(format!("step-{step}"))))
}

#[tokio::test(start_paused = true)]
async fn a_step_with_another_serializer_gets_all_later_steps() {
    let builder = App::builder("test").task(add);
    let builder = builder.config(|config| config.accept_content = vec!["json".into(), "msgpack".into()]);
    let app = TestApp::new(builder).unwrap();
    let result = app.start(five_more(add::new(0, 0).then(add::s(1).serializer("msgpack")))).await.unwrap();
    app.run_until_idle().await;
    assert_eq!(result.meta().await.unwrap().result, Value::Int(6));
}

#[tokio::test(start_paused = true)]
async fn a_failure_is_stored_for_all_later_steps() {
    let app = TestApp::new(App::builder("test").task(add)).unwrap();
    app.start(five_more(add::new(0, 0).arg("one too many").into_workflow())).await.unwrap();
    app.run_until_idle().await;
    for step in 0..5 {
        assert_eq!(app.result::<i64>(format!("step-{step}")).state().await, Ok(State::Failure));
    }
}
