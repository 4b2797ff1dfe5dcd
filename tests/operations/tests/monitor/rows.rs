//! With results in the broker's database, the commands and the monitor need neither a setting nor events.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::Command;

use celeriac_testkit::{eventually, postgres};
use serde_json::Value;

use crate::project::{DEADLINE, Program, Project, output, start, stop};

fn project() -> Project {
    let url = postgres().url(&postgres().fresh_database());
    Project::at("", url.clone(), url)
}

/// A command that knows only the broker.
fn command(project: &Project, line: &str) -> Command {
    let mut command = project.command(Program::Celeriac, &Vec::from_iter(line.split(' ')));
    command.env_remove("CELERY_RESULT_BACKEND");
    command
}

fn celeriac(project: &Project, line: &str) -> String {
    output(&command(project, line))
}

fn sql(project: &Project, statement: &str) -> String {
    postgres().sql(project.broker.rsplit('/').next().unwrap(), statement)
}

/// Waits for a failure, and returns its id. It must be the only one that is listed.
fn only_failure(project: &Project) -> String {
    let query = "SELECT id FROM celeriac.task WHERE can_retry";
    let id = eventually(DEADLINE, "a failure", || Some(sql(project, query)).filter(|id| !id.is_empty()));
    let listed: Vec<Value> = serde_json::from_str(&celeriac(project, "failed list --json")).unwrap();
    assert_eq!(Vec::from_iter(listed.iter().map(|task| &task["id"])), [&id]);
    id
}

/// A GET, or a POST if there is a form.
fn request(address: &str, path: &str, form: Option<&str>) -> String {
    let (mut stream, mut answer) = (TcpStream::connect(address).unwrap(), String::new());
    let (method, form) = form.map_or(("GET", ""), |form| ("POST", form));
    let headers =
        format!("Content-Type: application/x-www-form-urlencoded\r\nContent-Length: {}", form.len());
    write!(
        stream,
        "{method} {path} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n{headers}\r\n\r\n{form}"
    )
    .unwrap();
    stream.read_to_string(&mut answer).unwrap();
    answer
}

fn is_retried_once_by_each_way(settings: &[&str]) {
    let project = project();
    let worker = project.worker(Program::Hello, settings);
    let first = output(&project.command(Program::Hello, &["call", "tasks.fail", "-a", r#"["no stock"]"#]));
    assert_eq!(only_failure(&project), first);
    let shown = celeriac(&project, &format!("failed show {first} --arguments"));
    assert!(shown.contains("ValueError") && shown.contains(r#"["no stock"]"#), "{shown}");

    let second = sql(&project, "SELECT celeriac.retry(id) FROM celeriac.task WHERE status = 'failed'");
    assert_eq!(only_failure(&project), second);
    let ids = celeriac(&project, "failed retry --all");
    let third = only_failure(&project);
    assert_eq!(ids, format!("{second} {third}"));

    let monitor = start(&command(&project, "monitor --port=0 --unauthenticated-api"), "Connected to");
    let url = monitor.wait_for_line("The monitor is at", DEADLINE);
    let address = url.trim().split('/').nth(2).unwrap();
    let failures = || request(address, "/failures", None);
    eventually(DEADLINE, "the failure", || failures().contains("tasks.fail").then_some(()));
    let question = request(address, "/act", Some("do=retry-all&q=state:failed"));
    let confirmation = question.lines().find_map(|line| line.strip_prefix("location: ")).unwrap();
    request(address, confirmation, Some(""));
    let retried = format!("SELECT retried_as FROM celeriac.task WHERE id = '{third}'");
    let fourth =
        eventually(DEADLINE, "the retry", || Some(sql(&project, &retried)).filter(|id| !id.is_empty()));
    assert_eq!(only_failure(&project), fourth);

    assert_eq!(celeriac(&project, &format!("failed delete {fourth}")), "Deleted 1 task.");
    assert_eq!(celeriac(&project, "failed list --json"), "[]");
    assert_eq!(sql(&project, "SELECT count(*), count(*) FILTER (WHERE can_retry) FROM celeriac.task"), "4|0");
    stop(&monitor);
    stop(&worker);
}

#[test]
fn a_failure_with_a_copy_is_listed_and_retried_once() {
    is_retried_once_by_each_way(&["celeriac_keep_failed=true"]);
}

#[test]
fn tasks_without_events_are_found() {
    let project = project();
    let call = |name, arguments| output(&project.command(Program::Hello, &["call", name, "-a", arguments]));
    let (sum, failure) = (call("tasks.add", "[40, 2]"), call("tasks.fail", r#"["no stock"]"#));
    let monitor = start(&command(&project, "monitor --port=0 --unauthenticated-api"), "Connected to");
    let url = monitor.wait_for_line("The monitor is at", DEADLINE);
    let has = |path: String, text: &str| {
        let address = url.trim().split('/').nth(2).unwrap();
        eventually(DEADLINE, text, || request(address, &path, None).contains(text).then_some(()));
    };
    has(format!("/api/task/info/{sum}"), r#""state":"PENDING""#);
    has(format!("/task/{sum}"), "tasks.add");
    assert!(celeriac(&project, &format!("show task {sum}")).contains("pending"));

    let worker = project.worker(Program::Hello, &[]);
    only_failure(&project);
    let status = format!("SELECT celeriac.status_of('{sum}')");
    eventually(DEADLINE, "the sum", || (sql(&project, &status) == "succeeded").then_some(()));
    assert!(celeriac(&project, &format!("show task {sum}")).contains("succeeded"));
    has(format!("/tasks?q={sum}"), "tasks.add");
    has(format!("/api/task/info/{sum}"), r#""result":"42""#);
    has(format!("/task/{failure}"), "A retry sends the original message");
    has("/task/unknown".to_owned(), "No such task");
    stop(&monitor);
    stop(&worker);
}

mod ci {
    #[test]
    fn a_failure_is_retried_from_its_row() {
        super::is_retried_once_by_each_way(&[]);
    }
}
