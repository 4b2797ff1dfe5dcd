//! Large and deep arguments: what they cost the messenger, and what happens at each limit.

use crate::main_process::messenger;
use crate::project::{DEADLINE, Program, Project, redis_cli, stop};

const APP: &str = include_str!("../apps/large.py");
/// The app's `SIZE`, in KiB.
const BODY: u64 = 15 << 10;

/// The most memory that the messenger of a worker has had, in KiB.
fn peak(project: &Project) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{}/status", messenger(project))).unwrap();
    status.split("VmHWM:").nth(1).unwrap().split_whitespace().next().unwrap().parse().unwrap()
}

/// Each task runs until it is recorded for recovery. `message` is its size in the broker.
fn stays_within_three_messages(project: &Project, message: u64, ways: &[&str]) {
    let worker = project.worker(Program::Celeriac, &["-c", "1", "-E", "-l", "debug", "--without-mingle"]);
    let before = peak(project);
    if project.broker.starts_with("redis") {
        // After a message that it has missed, the worker blocks for the next one, which then arrives on two sockets.
        redis_cli(
            &project.broker,
            &["EVAL", "redis.call('LPUSH', KEYS[1], 1) redis.call('DEL', KEYS[1])", "1", "celery"],
        );
    }
    for (number, way) in ways.iter().enumerate() {
        let id = format!("call{number}");
        project.send(&format!("send_list('{id}', {way})"));
        let expires = way.starts_with("expires");
        if !expires {
            worker.wait_for_line(&format!("[{id}] is recorded"), DEADLINE);
        }
        project.release(&id);
        let state = project.in_app(&format!("outcome(call := app.AsyncResult('{id}')); print(call.state)"));
        assert_eq!(state, if expires { "REVOKED" } else { "SUCCESS" }, "{way}");
        let growth = peak(project).saturating_sub(before);
        assert!(growth < 3 * message, "{way}: {growth} KiB for a message of {message} KiB");
    }
    stop(&worker);
}

const WAYS: &[&str] = &[
    "'json'",
    "'msgpack'",
    "protocol=1",
    "'msgpack', protocol=1",
    "compression='zlib'",
    "countdown=2",
    "expires=-1",
];

#[test]
fn a_long_list_is_not_decoded_on_rabbitmq() {
    stays_within_three_messages(&Project::on_rabbitmq(APP), BODY, WAYS);
}

#[test]
fn a_long_list_is_not_decoded_on_redis() {
    stays_within_three_messages(&Project::on_redis(APP), BODY * 4 / 3, WAYS);
}

#[test]
fn what_celery_runs_is_within_the_limits() {
    for program in [Program::Celery, Program::Celeriac] {
        let project = Project::on_redis(APP);
        let _worker = project.worker(program, &["-c", "1", "--without-mingle"]);
        for (protocol, options) in [
            (2, "compression='zlib'"),
            (2, "compression='application/x-own'"),
            (1, "compression='zlib'"),
            (1, "compression='zlib', serializer='pickle'"),
        ] {
            let call = format!("count.apply_async(['x' * (65 << 20)], {options})");
            let counted =
                project.in_app(&format!("app.conf.task_protocol = {protocol}; print(outcome({call}))"));
            assert_eq!(counted, (65 << 20).to_string(), "{program:?} {protocol} {options}");
        }
        let deep = "for name in 'json', 'msgpack', 'yaml': print(outcome(send_nested_by_protocol_1(name)))";
        assert_eq!(project.in_app(deep), "1\n1\n1", "{program:?}");
    }
}

#[test]
fn a_task_past_a_limit_fails_with_an_error_that_names_it() {
    const TOO_LARGE: &str = "InvalidTaskError('the content is larger than 1073741824 bytes')";
    let python = [
        ("send_too_large()", TOO_LARGE),
        ("send_too_large(expires=-1)", "TaskRevokedError"),
        ("send_nested(60_000)", "InvalidTaskError('the content is nested deeper than 50000 levels')"),
        ("send_nested(600_000)", "RecursionError"),
    ];
    let rust = [
        ("send_too_large('tasks.noop')", TOO_LARGE),
        ("send_nested(1000, 'tasks.noop')", "None"),
        ("app.send_task('tasks.noop', ['x' * (65 << 20)], compression='zlib')", "None"),
    ];
    for (program, calls) in [(Program::Celeriac, &python[..]), (Program::Hello, &rust)] {
        let project = Project::on_redis(APP);
        let worker = project.worker(program, &["-c", "1", "--without-mingle"]);
        for (call, expected) in calls {
            let outcome = project.in_app(&format!("print(outcome({call}))"));
            assert!(outcome.contains(expected), "{call}: {outcome}");
        }
        stop(&worker);
    }
}

mod ci {
    use super::*;

    #[test]
    fn inspect_shows_large_arguments() {
        let project = Project::on_redis(APP);
        let worker = project.worker(Program::Celeriac, &["-c", "1", "--without-mingle"]);
        project.send("count.delay([b'a', 1] * 50_000, gate='never')");
        worker.wait_for_line("] received", DEADLINE);
        project.in_app(
            "while not (tasks := app.control.inspect(timeout=TIMEOUT, limit=1).active().popitem()[1]): pass\n\
             assert (tasks[0]['args'], tasks[0]['kwargs']) == ([[b'a', 1] * 50_000], {'gate': 'never'})",
        );
    }
}
