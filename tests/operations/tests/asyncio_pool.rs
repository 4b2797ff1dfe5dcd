//! The pool asyncio with thousands of tasks at once.

use std::time::Duration;

use celeriac_testkit::{Process, Redis, Signal, eventually};

use crate::project::{DEADLINE, Program, Project, end, held_tasks, redis_cli, stop};

const APP: &str = include_str!("apps/crowd.py");

fn worker(project: &Project) -> Process {
    project.worker(Program::Celeriac, &["-P", "asyncio", "-c", "10000", "--without-mingle"])
}

fn wait_for_unacknowledged(project: &Project, count: usize) {
    let held = || held_tasks(&redis_cli(&project.broker, &["HVALS", "unacked"]));
    eventually(DEADLINE, "the acknowledgements", || (held() == count).then_some(()));
}

fn threads(worker: &Process) -> usize {
    std::fs::read_dir(format!("/proc/{}/task", worker.id())).unwrap().count()
}

#[test]
fn a_thousand_coroutines_that_store_states_and_send_tasks_share_threads_and_connections() {
    let redis = Redis::start_without_fsync();
    let project = Project::at(APP, redis.url(0), redis.url(1));
    let worker = worker(&project);
    project.in_app("send('busy', 1000)");
    project.wait_for_notes("started", 1000);
    assert!(threads(&worker) <= 45, "{}", threads(&worker));
    project.release("go");
    assert_eq!(project.in_app("outcomes('busy', 1000)"), "right");
    let clients = redis.cli(&["CLIENT", "LIST"]);
    assert!(clients.lines().count() <= 40, "{clients}");
    stop(&worker);
}

#[test]
fn a_stalled_store_stops_neither_the_loop_nor_tasks_without_results() {
    let mut project = Project::on_redis(APP);
    let (url, proxy) = project.distant_backend(Duration::ZERO);
    let direct = std::mem::replace(&mut project.backend, url);
    let worker = worker(&project);
    project.backend = direct;
    project.in_app("send('plain', 300)");
    project.wait_for_notes("started", 300);
    proxy.stall(true);
    project.release("go");
    project.wait_for_notes("ended", 300);
    project.in_app("send('unstored', 50)");
    project.wait_for_notes("unstored", 50);
    assert!(threads(&worker) <= 45 && proxy.connections().len() <= 20);
    wait_for_unacknowledged(&project, 300);
    proxy.stall(false);
    assert_eq!(project.in_app("outcomes('plain', 300)"), "right");
    stop(&worker);
}

#[test]
fn hooks_keep_their_locks_and_their_state() {
    let project = Project::on_redis(APP);
    let worker = worker(&project);
    project.in_app("for name in 'locks', 'local', 'variable': send(name, 40)");
    project.wait_for_notes("started", 81);
    project.release("go");
    assert_eq!(project.in_app("outcomes('locks', 40); send('variable', 40)"), "right");
    assert_eq!(project.wait_for_notes("kept", 120), ["True"; 120]);
    stop(&worker);
    assert_eq!(worker.log().matches("the option shares_thread=True").count(), 2, "{}", worker.log());
}

#[test]
fn without_greenlet_each_coroutine_has_a_thread_but_no_connection() {
    let store = Redis::start_without_fsync();
    let mut project = Project::on_redis(APP).with("PYTHONPATH", ".");
    project.dir.write("greenlet.py", "raise ImportError");
    project.backend = store.url(0);
    let worker = worker(&project);
    project.in_app("send('plain', 100)");
    project.wait_for_notes("started", 100);
    worker.wait_for_line("install greenlet", DEADLINE);
    assert!(threads(&worker) > 100);
    project.release("go");
    assert_eq!(project.in_app("outcomes('plain', 100)"), "right");
    assert!(store.cli(&["CLIENT", "LIST"]).lines().count() <= 20);
    stop(&worker);
}

#[test]
fn the_worker_says_that_no_limit_stops_a_synchronous_task() {
    let project = Project::on_redis(APP);
    let worker = worker(&project);
    worker.wait_for_line("Run these in the pool prefork: synchronous", DEADLINE);
    project.in_app("send('synchronous', 1)");
    worker.wait_for_line("synchronous[synchronous-0] keeps running", DEADLINE);
    project.release("go");
    assert_eq!(project.in_app("outcomes('synchronous', 1)"), "None");
    stop(&worker);
}

#[test]
fn limits_revokes_and_a_cold_shutdown_end_ten_thousand_coroutines() {
    let project = Project::on_redis(APP);
    let worker = worker(&project);
    project.in_app("send('plain', 10000)");
    project.wait_for_notes("started", 10_000);
    let revoke = "app.control.revoke(ids('plain', 500), terminate=True); outcomes('plain', 500)";
    assert!(project.in_app(revoke).starts_with("TaskRevokedError"));
    project.wait_for_notes("ended", 500);
    let exceed = "send('variable', 200, time_limit=1); outcomes('variable', 200)";
    assert_eq!(project.in_app(exceed), "TimeLimitExceeded(1)");
    wait_for_unacknowledged(&project, 9500);
    assert_eq!(end(&worker, &[Signal::QUIT]), Some(0));
    assert_eq!(project.notes("ended").len(), project.notes("started").len());
    assert_eq!(redis_cli(&project.broker, &["LLEN", "celery"]), "9500");
    assert_eq!(worker.log().matches("raised unexpected").count(), 200);
}
