//! A task that waits in a worker for its ETA outlasts the data of Redis, and stays one task.

use celeriac_testkit::{Process, Redis, Signal, eventually, redis};

use super::APP;
use crate::project::{DEADLINE, Project, stop};

fn wait_for_deliveries(worker: &Process, count: usize) {
    eventually(DEADLINE, "the task", || {
        (worker.log().matches("echo[task] received").count() >= count).then_some(())
    });
}

#[test]
fn a_countdown_is_restored_only_if_redis_has_lost_it() {
    let server = Redis::start();
    let project = Project::at(APP, server.url(0), redis().fresh_url()).with("CELERIAC_LOST_AFTER", "5");
    let worker = project.twin("1");
    project.in_app("echo.apply_async(countdown=3000, task_id='task')");
    wait_for_deliveries(&worker, 1);
    server.cli(&["FLUSHALL"]);
    wait_for_deliveries(&worker, 2);
    server.restart();
    wait_for_deliveries(&worker, 3);
    worker.signal_group(Signal::STOP);
    server.restart();
    let reaper = project.twin("1");
    wait_for_deliveries(&reaper, 1);
    worker.signal_group(Signal::CONT);
    stop(&reaper);
    wait_for_deliveries(&worker, 4);
    stop(&worker);
    assert_eq!(server.cli(&["LLEN", "celery"]).trim(), "1");
}
