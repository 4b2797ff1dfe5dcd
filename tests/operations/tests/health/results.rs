//! A worker that keeps dropping results.

use celeriac_testkit::{Redis, eventually};

use super::monitored::{Language, Monitored};
use crate::project::{DEADLINE, Project};

const APP: &str = include_str!("../apps/failover.py");
const DROPPING: &str = "results are not stored";
const DENIAL: &[&str] = &["ACL", "SETUSER", "default", "-@write"];

fn start(store: &Redis, variables: &[(&'static str, &str)], pool: &str) -> (Project, Monitored) {
    let mut project =
        variables.iter().fold(Project::on_redis(APP), |project, (name, value)| project.with(name, *value));
    project.backend = store.url(0);
    let worker = Monitored::start(&project, Language::Python, &["-P", pool, "--liveness-timeout", "0.1"]);
    (project, worker)
}

/// Sends tasks until this check fails.
fn drop_results(project: &Project, worker: &Monitored, path: &str) {
    eventually(DEADLINE, path, || {
        project.in_app("for _ in range(3): report.delay()");
        worker.get(path).filter(|(status, reason)| *status == 503 && reason.contains(DROPPING))
    });
}

fn refused_results_fail_both_checks_until_one_is_stored(variables: &[(&'static str, &str)], pool: &str) {
    let store = Redis::start();
    let (project, worker) = start(&store, variables, pool);
    project.in_app("outcome(report.delay())");
    store.cli(DENIAL);
    drop_results(&project, &worker, "/livez");
    worker.wait_for("/readyz", 503, DROPPING);
    store.cli(&["ACL", "SETUSER", "default", "+@write"]);
    project.in_app("outcome(report.delay())");
    // The result may be visible before its process has the answer. The next one starts after that.
    project.in_app("outcome(report.delay())");
    assert_eq!(["/livez", "/readyz"].map(|path| worker.get(path).unwrap().0), [200; 2]);
}

#[test]
fn refused_results_count_in_every_kind_of_pool() {
    for pool in ["spawn", "solo", "gevent"] {
        refused_results_fail_both_checks_until_one_is_stored(&[("CELERIAC_DELIVERY", "celery")], pool);
    }
    refused_results_fail_both_checks_until_one_is_stored(&[("OWN_REQUEST", "1")], "prefork");
}

#[test]
fn a_full_store_is_no_reason_for_a_restart() {
    let store = Redis::start();
    let (project, worker) = start(&store, &[("CELERIAC_DELIVERY", "celery")], "prefork");
    project.in_app("outcome(report.delay())");
    store.cli(&["CONFIG", "SET", "maxmemory", "1"]);
    (0..3).for_each(|_| drop_results(&project, &worker, "/readyz"));
    assert_eq!(worker.get("/livez").unwrap().0, 200);
}

#[test]
fn a_worker_whose_restart_has_not_helped_stays_live() {
    let store = Redis::start();
    store.cli(DENIAL);
    let (project, worker) = start(&store, &[], "prefork");
    (0..3).for_each(|_| drop_results(&project, &worker, "/readyz"));
    assert_eq!(worker.get("/livez").unwrap().0, 200);
}

#[test]
fn a_long_task_puts_off_the_restart() {
    let store = Redis::start();
    let (project, worker) = start(&store, &[], "prefork");
    project.in_app("outcome(report.delay())");
    store.cli(DENIAL);
    drop_results(&project, &worker, "/livez");
    project.in_app("across.delay()");
    worker.wait_for("/livez", 200, "ok");
    assert!(worker.get("/readyz").unwrap().1.contains(DROPPING));
    project.release("across");
    drop_results(&project, &worker, "/livez");
}

#[test]
fn a_program_in_rust_keeps_refused_results_and_is_not_ready() {
    let (store, mut project) = (Redis::start(), Project::on_redis(APP));
    project.backend = store.url(0);
    let worker = Monitored::start(&project, Language::Rust, &[]);
    store.cli(DENIAL);
    project.in_app("app.send_task('tasks.echo', [1], task_id='kept')");
    worker.wait_for("/readyz", 503, "result store");
    store.cli(&["ACL", "SETUSER", "default", "+@write"]);
    assert_eq!(project.in_app("print(outcome(app.AsyncResult('kept')))"), "SUCCESS");
}

mod ci {
    #[test]
    fn refused_results_fail_both_checks() {
        super::refused_results_fail_both_checks_until_one_is_stored(&[], "prefork");
    }
}
