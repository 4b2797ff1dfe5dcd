//! A team with only a Rust program: no app, and no Python in `PATH`.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::os::unix::fs::symlink;
use std::process::Command;

use celeriac_testkit::{TempDir, eventually};
use serde_json::Value;

use crate::project::{DEADLINE, Program, Project, output, start, stop};

fn fails_is_shown_and_is_retried(project: Project) {
    // The tests start every program by `setpriv`.
    let (path, setpriv) = (TempDir::new(), output(Command::new("sh").args(["-c", "command -v setpriv"])));
    symlink(setpriv, path.path().join("setpriv")).unwrap();
    let project = project.with("PATH", path.path().display().to_string());
    let [celeriac, hello] = [Program::Celeriac, Program::Hello]
        .map(|program| (program, &project))
        .map(|(program, project)| move |args: &[&str]| output(&project.command(program, args)));
    let worker =
        project.worker(Program::Hello, &["celeriac_keep_failed=true", "worker_send_task_events=true"]);
    let monitor = start(&project.command(Program::Celeriac, &["monitor", "--port=0"]), "Connected to");
    let url = monitor.wait_for_line("The monitor is at", DEADLINE);
    let (address, query) = (url.split('/').nth(2).unwrap(), url.trim().rsplit('/').next().unwrap());
    let shows = |path: &str, text: &str| {
        eventually(DEADLINE, text, || get(address, &format!("{path}{query}")).contains(text).then_some(()))
    };
    let wait_until_only_kept = |id: &str| {
        eventually(DEADLINE, id, || {
            let tasks: Vec<Value> = serde_json::from_str(&celeriac(&["failed", "list", "--json"])).unwrap();
            matches!(&tasks[..], [task] if task["id"] == id).then_some(())
        })
    };
    // Only an event of the worker shows that the monitor's queue is bound.
    shows("/metrics", "flower_worker_online{");

    let id = hello(&["call", "tasks.fail", "-a", r#"["no stock"]"#]);
    wait_until_only_kept(&id);
    assert!(celeriac(&["failed", "show", &id]).contains("ValueError: no stock"));
    shows(&format!("/api/task/info/{id}"), r#""state":"FAILURE""#);
    assert!(celeriac(&["show", "task", &id]).contains("failed"));

    let ids = celeriac(&["failed", "retry", "--all"]);
    wait_until_only_kept(ids.strip_prefix(&format!("{id} ")).unwrap());
    stop(&monitor);
    stop(&worker);
}

fn get(address: &str, path: &str) -> String {
    let (mut stream, mut answer) = (TcpStream::connect(address).unwrap(), String::new());
    write!(stream, "GET {path} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n").unwrap();
    stream.read_to_string(&mut answer).unwrap();
    answer
}

#[test]
fn a_failure_on_rabbitmq_is_shown_and_retried() {
    fails_is_shown_and_is_retried(Project::on_rabbitmq(""));
}

#[test]
fn a_failure_on_redis_is_shown_and_retried() {
    fails_is_shown_and_is_retried(Project::on_redis(""));
}

#[test]
fn a_failure_on_postgres_is_shown_and_retried() {
    fails_is_shown_and_is_retried(Project::on_postgres(""));
}

mod ci {
    use super::*;

    #[test]
    fn a_failure_on_sqlite_is_shown_and_retried() {
        fails_is_shown_and_is_retried(Project::on_sqlite(""));
    }

    #[test]
    fn a_rust_program_names_the_way_to_these_commands() {
        let project = Project::on_sqlite("");
        for name in ["failed", "monitor", "limits", "show"] {
            let ended = project.run(Program::Hello, &[name, "--help"]);
            let is_named =
                ended.stderr.contains("celeriac-cli") && ended.stderr.contains(&format!("-b URL {name}"));
            assert!(ended.code == Some(2) && is_named, "{ended:?}");
        }
    }

    #[test]
    fn an_empty_list_is_explained_if_the_file_was_missing() {
        let project = Project::on_sqlite("");
        let [first, second] = [(); 2].map(|()| project.run(Program::Celeriac, &["failed", "list"]));
        assert!(first.code == Some(0) && first.stderr.contains("broker.db does not exist"), "{first:?}");
        assert_eq!(second.stderr, "");
    }
}
