//! The metric of due tasks, and the manual's recipe that scales workers by it.

use celeriac_testkit::{Redis, workspace_root};

use super::{on_rabbitmq, on_redis, on_sqlite, run};
use crate::project::Project;

fn check(project: &Project, scenario: &str, settings: &str) {
    run(project, &["scaling.py", scenario], settings, &[("ROOT", workspace_root().display().to_string())]);
}

#[test]
fn long_tasks_scale_from_zero_and_back_on_rabbitmq() {
    check(&on_rabbitmq(), "from_zero_and_back", "");
}

#[test]
fn long_tasks_scale_from_zero_and_back_on_redis() {
    check(&on_redis(), "from_zero_and_back", "");
}

#[test]
fn a_new_monitor_stops_no_worker_and_a_returned_countdown_starts_one_when_due_on_rabbitmq() {
    check(&on_rabbitmq(), "restart_and_countdown", "");
}

#[test]
fn a_new_monitor_stops_no_worker_and_a_returned_countdown_starts_one_when_due_on_redis() {
    check(&on_redis(), "restart_and_countdown", "");
}

#[test]
fn a_new_monitor_stops_no_worker_and_a_returned_countdown_starts_one_when_due_on_sqlite() {
    check(&on_sqlite(), "restart_and_countdown", "");
}

#[test]
fn the_tasks_of_celerys_workers_and_of_those_without_heartbeats_count() {
    for project in [on_rabbitmq(), on_redis()] {
        check(&project, "beside_celery", "");
    }
}

#[test]
fn tasks_in_the_limit_store_count_also_after_a_kill() {
    let settings = r#""task_annotations": {"video.encode": {"concurrency_limit": 1, "acks_late": true}}"#;
    check(&on_redis(), "limited_and_killed", settings);
}

#[test]
fn the_prefetched_tasks_of_a_killed_last_worker_count() {
    for project in [on_rabbitmq(), on_redis(), on_sqlite()] {
        check(&project, "killed_with_prefetched_tasks", "");
    }
}

#[test]
fn the_sample_is_missing_while_the_broker_is_away() {
    let (server, mut project) = (Redis::start(), on_redis());
    project.broker = server.url(0);
    check(&project, "broker_away", "");
}

#[test]
fn long_tasks_scale_from_zero_and_back_on_sqlite() {
    check(&on_sqlite(), "from_zero_and_back", "");
}
