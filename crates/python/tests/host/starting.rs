//! The start of a main process, and its failures.

use std::path::Path;

use celeriac_protocol::Value;
use celeriac_python::host::{MainProcess, StartError};
use celeriac_testkit::TempDir;

use super::{Host, soon, start};

#[tokio::test]
async fn the_main_process_reports_the_app() {
    let host = Host::start("basic", &[("concurrency", Value::Int(3))]).await;
    let report = host.started.report.as_map().unwrap();
    let worker = report.get("worker").and_then(Value::as_map).unwrap();
    assert_eq!(worker.get("hostname"), Some(&"test@here".into()));
    assert_eq!(worker.get("processes"), Some(&Value::Int(3)));
    let tasks = report.get("tasks").and_then(Value::as_map).unwrap();
    let careful = tasks.get("basic.careful").and_then(Value::as_map).unwrap();
    assert_eq!(careful.get("acks_late"), Some(&Value::Bool(true)));
}

#[tokio::test]
async fn a_missing_app_fails_with_celerys_exit_code_and_text() {
    match start(&TempDir::new(), "nosuch", &[]).await {
        Err(StartError::Ended { code: 2, text }) => assert!(text.contains("nosuch"), "{text}"),
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn a_missing_interpreter_differs_from_one_that_exits() {
    let missing = soon(MainProcess::start(Path::new("/no/python"), &Value::Null, &[])).await;
    assert!(matches!(missing, Err(StartError::Spawn(..))), "{missing:?}");
    let silent = soon(MainProcess::start(Path::new("/bin/false"), &Value::Null, &[])).await;
    assert!(matches!(silent, Err(StartError::Ended { code: 1, .. })), "{silent:?}");
}
