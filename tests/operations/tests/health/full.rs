//! A worker whose broker is a full Redis.

use celeriac_testkit::Redis;

use super::monitored::{Language, Monitored, worker_command};
use crate::project::{DEADLINE, Project, start};

const APP: &str = include_str!("../apps/full.py");

fn tasks_wait_for_room(delivery: &str, pool: &str) {
    let server = Redis::start();
    let project = Project::at(APP, server.url(0), server.url(1)).with("CELERIAC_DELIVERY", delivery);
    let worker = Monitored::start(&project, Language::Python, &["-P", pool]);
    for name in ["result", "chain", "retry"] {
        project.in_app(&format!("send('{name}')"));
        worker.wait_for("/readyz", 503, "");
        server.cli(&["CONFIG", "SET", "maxmemory", "0"]);
        assert_eq!(project.in_app(&format!("print(outcome('{name}'))")), "filled", "{pool}: {name}");
        worker.wait_for("/readyz", 200, "ok");
    }
    worker.process.wait_for_line("Cannot write the", DEADLINE);
}

#[test]
fn tasks_wait_for_room_in_every_kind_of_pool() {
    for pool in ["prefork", "solo", "threads", "gevent", "asyncio"] {
        tasks_wait_for_room("standard", pool);
    }
}

#[test]
fn a_redis_that_is_full_of_tasks_is_drained() {
    let server = Redis::start();
    let project = Project::at(APP, server.url(0), server.url(1));
    project.in_app("overfill()");
    let _worker = start(&worker_command(&project, Language::Python, &[]), "Cannot write the");
    assert_eq!(project.in_app("print(outcome('last'))"), "0");
}

#[test]
fn tasks_wait_for_room_in_a_full_redis() {
    tasks_wait_for_room("celery", "prefork");
}
