//! Redis as companies run it: users with few permissions, and a server that stops answering.

use std::fs;

use celeriac_testkit::{Process, Redis, Signal, workspace_root};

use crate::health::monitored::{APP, LANGUAGES, Language, Monitored, call, celeriac, worker_command};
use crate::project::{DEADLINE, Program, Project};

/// What suffices for Celery's own worker, without the commands that hosted servers keep for themselves.
const CELERYS_KEYS: &str = "~celery* ~_kombu* ~unacked* ~*pidbox* &* +@all -@dangerous -@admin -client";

const CANVAS: &str = r#"
from celery import chord
from proj import app
noop = app.signature("tasks.noop", immutable=True)
assert (noop | chord([noop, app.signature("tasks.flaky", (1,), immutable=True)], noop)).delay().get(100) is None
result = noop.delay()
result.get(100)
result.forget()
"#;

/// Creates a user, and has the project's programs use it from now on.
fn log_in(project: &mut Project, server: &Redis, user: &str, rules: &str) {
    let rules: Vec<_> = rules.split_whitespace().collect();
    let answer = server.cli(&[&["ACL", "SETUSER", user, "reset", "on", ">password"][..], &rules].concat());
    assert_eq!(answer.trim(), "OK");
    let url = |database| server.url(database).replace("redis://", &format!("redis://{user}:password@"));
    (project.broker, project.backend) = (url(0), url(1));
}

/// The rules that the documentation gives a user.
fn documented(user: &str) -> String {
    let text = fs::read_to_string(workspace_root().join("docs/guides/security.md")).unwrap();
    let (_, rest) = text.split_once(&format!("ACL SETUSER {user} on >password")).unwrap();
    rest.lines().skip(1).take_while(|line| line.starts_with(' ')).collect()
}

/// The commands, keys and channels that Redis has denied. Clients ignore a refusal of `CLIENT SETINFO`.
fn denied(server: &Redis) -> Vec<String> {
    let log = server.cli(&["ACL", "LOG", "100"]);
    let objects = log.lines().zip(log.lines().skip(1)).filter(|(name, _)| *name == "object");
    objects.map(|(_, object)| object.to_owned()).filter(|object| object != "client|setinfo").collect()
}

fn run_a_task(project: &Project) {
    let id = call(project, &["tasks.noop"]);
    let (code, output) = celeriac(project, &["result", &id]);
    assert_eq!(code, 0, "{output}");
}

fn ping(project: &Project) {
    let (code, output) = celeriac(project, &["inspect", "ping", "-d", "w1@box", "-t", "100"]);
    assert!(code == 0 && output.contains("pong"), "{output}");
}

#[test]
fn remote_control_with_an_app_needs_no_rights_of_kombu_s_client() {
    let (server, mut project) = (Redis::start(), Project::on_redis(APP));
    log_in(&mut project, &server, "worker", &documented("worker"));
    let _worker = Monitored::start(&project, Language::Python, &[]);
    for (rules, is_by_celery) in
        [("+@all -multi -exec", false), ("+@all -brpop", false), ("+@all -script", false), ("+@all", true)]
    {
        log_in(&mut project, &server, "operator", &format!("~* &* {rules}"));
        let (code, output) =
            celeriac(&project, &["-A", "proj", "inspect", "ping", "-d", "w1@box", "-t", "100"]);
        assert!(code == 0 && output.contains("pong"), "{rules}: {output}");
        assert_eq!(!output.contains("without the app's settings"), is_by_celery, "{rules}: {output}");
    }
}

#[test]
fn the_documented_users_suffice() {
    for language in LANGUAGES {
        let (server, mut project) = (Redis::start(), Project::on_redis(APP));
        log_in(&mut project, &server, "worker", &documented("worker"));
        let worker = Monitored::start(&project, language, &["-E"]);
        log_in(&mut project, &server, "operator", &(documented("worker") + " +brpop +rpop +script|exists"));
        ping(&project);
        project.python("from proj import app\nassert app.control.ping(['w1@box'], timeout=100)");

        log_in(&mut project, &server, "client", &documented("client"));
        run_a_task(&project);
        if language == Language::Python {
            project.python(CANVAS);
        }
        worker.wait_for_sample("celeriac_queue_messages{queue=\"celery\"} 0");
        worker.process.signal(Signal::TERM);
        assert!(worker.process.wait(DEADLINE).success());
        assert_eq!(denied(&server), [""; 0], "{}", worker.process.log());

        let (code, output) = celeriac(&project, &["control", "shutdown"]);
        assert!(code != 0 && output.contains("the user may not use"), "{output}");
    }
}

#[test]
fn a_restricted_worker_works_and_is_not_ready_while_redis_is_frozen() {
    let (server, mut project) = (Redis::start(), Project::on_redis(APP));
    log_in(&mut project, &server, "app", CELERYS_KEYS);
    let worker = Monitored::start(&project, Language::Python, &[]);
    run_a_task(&project);
    ping(&project);

    server.signal(Signal::STOP);
    worker.wait_for("/readyz", 503, "the broker does not answer");
    worker.wait_for("/livez", 200, "ok");
    server.signal(Signal::CONT);
    worker.wait_for("/readyz", 200, "ok");
    run_a_task(&project);
    ping(&project);

    worker.process.signal(Signal::TERM);
    assert!(worker.process.wait(DEADLINE).success());
    assert!(!worker.process.log().contains("may not use"), "{}", worker.process.log());
}

mod ci {
    use super::*;

    /// Gossip then works as Celery's does.
    #[test]
    fn a_worker_needs_only_the_channels_of_celery() {
        let (server, mut project) = (Redis::start(), Project::on_redis(APP));
        let channels = "&/0.celery.pidbox &/0.celeryev/* &/0.celeryev/worker.* &celery-task-meta-*";
        log_in(&mut project, &server, "app", &CELERYS_KEYS.replace("&*", channels));
        let _worker = project.worker(Program::Celeriac, &["-c", "1", "-n", "w1@box"]);
        run_a_task(&project);
        ping(&project);
    }

    #[test]
    fn a_denied_queue_ends_the_worker_and_is_named() {
        let (server, mut project) = (Redis::start(), Project::on_redis(APP));
        log_in(&mut project, &server, "app", CELERYS_KEYS);
        let worker = Process::start(&worker_command(&project, Language::Rust, &["-Q", "payroll"]));
        assert!(!worker.wait(DEADLINE).success());
        assert!(worker.log().contains(r#"the user may not use the key "payroll""#), "{}", worker.log());
    }
}
