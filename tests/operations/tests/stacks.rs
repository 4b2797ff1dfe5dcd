//! A worker says where its tasks are, in every pool and without disturbing them.

use std::fs::File;

use celeriac_testkit::{Process, Signal, eventually};
use serde_json::Value;

use crate::project::{self, DEADLINE, Program, Project, stop};

const APP: &str = include_str!("apps/stuck.py");

fn worker(project: &Project, pool: &str) -> Process {
    project.worker(Program::Celeriac, &["-P", pool, "-c", "2", "-n", "one@h", "--without-mingle"])
}

/// Asks until the stack of this task has a frame with this text. Returns the whole answer.
fn stacks_until(project: &Project, ids: &str, id: &str, frame: &str) -> Value {
    eventually(DEADLINE, frame, || {
        let command =
            project.line(Program::Celeriac, format!("inspect -d one@h -t 60 --json stacks {ids}").trim());
        let tasks = serde_json::from_str::<Value>(&project::output(&command)).unwrap()["one@h"].take();
        tasks[id].to_string().contains(frame).then_some(tasks)
    })
}

/// Starts these tasks, with their names as ids.
fn start(project: &Project, names: &[&str]) {
    project.in_app(
        &names.iter().map(|name| format!("{name}.apply_async(task_id='{name}')\n")).collect::<String>(),
    );
    project.wait_for_notes("started", names.len());
}

fn check_pool(project: &Project, pool: &str) {
    let worker = worker(project, pool);
    let (names, frame): (&[_], _) = match pool {
        "solo" => (&["charge"], "in wait_for_lock: "),
        "asyncio" => (&["charge_async", "refund_async"], "in await_lock: "),
        _ => (&["charge", "refund"], "in wait_for_lock: "),
    };
    start(project, names);
    for name in names {
        let tasks = stacks_until(project, "", name, frame);
        let task = &tasks[name];
        assert!(task["stack"][0].as_str().unwrap().contains(&format!(" in {name}: ")), "{pool}: {task}");
        assert!(task["pid"].is_u64() && task["cpu_percent"].is_u64(), "{pool}: {task}");
        assert!(task["memory_bytes"].as_u64() > Some(1 << 20), "{pool}: {task}");
        assert!(!tasks.to_string().contains("s3cret"), "{pool}: {tasks}");
        assert_eq!(tasks.as_object().unwrap().len(), names.len(), "{pool}: {tasks}");
    }
    assert_eq!(stacks_until(project, names[0], names[0], frame).as_object().unwrap().len(), 1, "{pool}");
    if ["gevent", "eventlet", "asyncio"].contains(&pool) {
        worker.signal(Signal::USR1);
        worker.wait_for_line(&format!("==== Task {} ====", names[1]), DEADLINE);
    }
    project.release("stuck");
    stop(&worker);
    assert_eq!(worker.log().matches("] succeeded in").count(), names.len(), "{pool}: {}", worker.log());
}

#[test]
fn each_task_in_a_child_has_its_own_stack() {
    for pool in ["prefork", "spawn"] {
        check_pool(&Project::on_redis(APP), pool);
    }
    check_pool(&Project::on_redis(APP).with("OWN_REQUEST", "1"), "prefork");
}

#[test]
fn each_task_in_the_main_process_has_its_own_stack() {
    for pool in ["solo", "threads", "asyncio", "gevent", "eventlet"] {
        check_pool(&Project::on_redis(APP), pool);
    }
}

#[test]
fn a_coroutine_in_a_child_shows_where_it_waits() {
    let project = Project::on_redis(APP);
    let _worker = worker(&project, "prefork");
    start(&project, &["charge_async"]);
    let tasks = stacks_until(&project, "", "charge_async", "in await_lock: ");
    assert!(tasks["charge_async"]["stack"][0].as_str().unwrap().contains(" in charge_async: "), "{tasks}");
}

#[test]
fn a_system_call_goes_on_whether_it_holds_the_gil_or_not() {
    for (pool, keeps_gil) in [("prefork", "False"), ("prefork", "True"), ("spawn", "True")] {
        let project = Project::on_redis(APP);
        let worker = worker(&project, pool);
        project.in_app(&format!("in_c.apply_async([{keeps_gil}], task_id='c')"));
        let line = APP.lines().position(|line| line.contains("libc.open")).unwrap() + 1;
        for _ in 0..2 {
            let place = format!("proj.py:{line} in in_c");
            stacks_until(&project, "c", "c", if keeps_gil == "True" { "holds the GIL" } else { &place });
        }
        assert!(project.notes("opened").is_empty(), "{pool}: {}", worker.log());
        File::create(project.dir.path().join("pipe")).unwrap();
        assert_eq!(project.wait_for_notes("opened", 1), ["True"]);
        stop(&worker);
    }
}

#[test]
fn threads_that_compete_for_the_gil_go_on() {
    let project = Project::on_redis(APP);
    let worker = worker(&project, "prefork");
    start(&project, &["compete"]);
    for _ in 0..10 {
        let answer =
            project::output(&project.line(Program::Celeriac, "inspect -d one@h -t 60 --json stacks"));
        assert!(answer.contains("compete"), "{answer}");
    }
    project.release("stuck");
    worker.wait_for_line("compete[compete] succeeded", DEADLINE);
}

#[test]
fn a_setting_leaves_a_child_with_one_thread() {
    for (setting, threads) in [("true", "2"), ("false", "1")] {
        let project = Project::on_redis(APP).with("CELERIAC_LIVE_STACKS", setting);
        let _worker = worker(&project, "prefork");
        project.in_app("count_threads.delay()");
        assert_eq!(project.wait_for_notes("threads", 1), [threads]);
    }
}

#[test]
fn a_hard_time_limit_logs_where_the_task_was() {
    for (pool, task, frame) in [
        ("prefork", "charge.s()", "in wait_for_lock"),
        ("prefork", "in_c.s(True)", "in in_c"),
        ("gevent", "charge.s()", "in wait_for_lock"),
        ("asyncio", "charge_async.s()", "in await_lock"),
    ] {
        let project = Project::on_redis(APP);
        let worker = worker(&project, pool);
        project.in_app(&format!("{task}.apply_async(time_limit=2).get(propagate=False)"));
        stop(&worker);
        let log = worker.log();
        let place = log
            .split_once("] was at:")
            .or(log.split_once("Stack (most recent call first):"))
            .map(|(_, rest)| rest.split("\n[").next().unwrap());
        assert!(place.is_some_and(|place| place.contains(frame)), "{pool}: {log}");
    }
}

#[test]
fn the_default_pool_shows_the_stack_of_each_task() {
    check_pool(&Project::on_redis(APP), "prefork");
}

mod ci {
    use super::*;

    #[test]
    fn a_question_starts_no_collection_that_deadlocks_the_task() {
        let project = Project::on_redis(APP);
        let worker = worker(&project, "prefork");
        start(&project, &["litter"]);
        project.in_app("for _ in range(3): app.control.broadcast('stacks', reply=True, limit=1, timeout=60)");
        project.release("stuck");
        worker.wait_for_line("litter[litter] succeeded", DEADLINE);
    }
}
