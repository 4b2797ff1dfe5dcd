//! Redis, as broker and result store, is away just when the last part of a chord ends.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;
use std::time::Duration;

use celeriac::extract::State;
use celeriac::workflow::chord;
use celeriac::{App, Settings, Shutdown};
use celeriac_results::CHORD_CLAIM;
use celeriac_testkit::{Proxy, Redis, eventually};
use tokio::runtime::Runtime;
use tokio::sync::watch;

use crate::project::{DEADLINE, held_tasks};

/// Lets the test choose when the last part ends, and counts the bodies.
#[derive(Default)]
struct Progress {
    has_started: AtomicBool,
    may_end: watch::Sender<bool>,
    bodies: AtomicUsize,
}

#[celeriac::task(acks_late)]
async fn part(State(progress): State<Arc<Progress>>, number: u32, is_last: bool) -> u32 {
    if is_last {
        progress.has_started.store(true, Ordering::Relaxed);
        progress.may_end.subscribe().wait_for(|may_end| *may_end).await.unwrap();
    }
    number
}

#[celeriac::task]
async fn body(State(progress): State<Arc<Progress>>, numbers: Vec<u32>) -> Vec<u32> {
    progress.bodies.fetch_add(1, Ordering::Relaxed);
    numbers
}

/// Redis is killed before the last part is counted, or else after its worker has claimed the call of the body. That
/// claim expires during the outage, and the part is delivered again after it.
fn the_body_runs_once(is_counted: bool) {
    let server = Redis::start_with(&["--appendfsync", "always"]);
    let (proxy, progress) = (Proxy::start(server.port()), Arc::<Progress>::default());
    let runtime = Runtime::new().unwrap();
    let _context = runtime.enter();
    let app = |port: u16| {
        let app = App::builder("test").broker(format!("redis://127.0.0.1:{port}/0"));
        app.result_backend(server.url(0)).task(part).task(body).state(progress.clone()).build().unwrap()
    };
    let start = |name: &str, port| {
        let app = app(port);
        let settings = Settings { hostname: name.to_owned(), mingle: false, ..app.settings().clone() };
        let worker = app.worker_with(settings);
        (worker.shutdown_handle(), runtime.spawn(worker.run()))
    };
    let wait_for = |what, holds: &dyn Fn() -> bool| eventually(DEADLINE, what, || holds().then_some(()));
    let held = || held_tasks(&server.cli(&["HVALS", "unacked"]));
    // In one step, because a lease may return to the queue between two.
    let all = "return {redis.call('LRANGE', 'celery', 0, -1), redis.call('HVALS', 'unacked')}";
    let is_idle = || held_tasks(&server.cli(&["EVAL", all, "0"])) == 0;

    let workflow = chord([1, 2, 3].map(|number| part::new(number, number == 3)), body::s());
    let id = runtime.block_on(app(server.port()).start(workflow)).unwrap().id().to_owned();
    let first = start("first@test", proxy.port());
    wait_for("only the last part is left", &|| progress.has_started.load(Ordering::Relaxed) && held() == 1);
    if is_counted {
        // The worker reaches the store, but its call of the body does not reach the broker.
        proxy.stall(true);
        progress.may_end.send_replace(true);
        wait_for("the body is claimed", &|| !server.cli(&["KEYS", "*taskset*.c"]).trim().is_empty());
    }
    server.kill();
    proxy.cut();
    proxy.stall(false);
    progress.may_end.send_replace(true);
    // This is the length of the outage, and no wait for anything.
    thread::sleep(CHORD_CLAIM + Duration::from_secs(2));
    assert_eq!(progress.bodies.load(Ordering::Relaxed), 0);
    server.restart();
    let second = start("second@test", server.port());

    let result = app(server.port()).result::<Vec<u32>>(id);
    assert_eq!(runtime.block_on(result.get_timeout(DEADLINE)), Ok(vec![1, 2, 3]));
    wait_for("the part is acknowledged", &is_idle);
    // A warm shutdown waits for each run of the part, so a second body would have run or be in the queue.
    for (shutdown, worker) in [first, second] {
        shutdown.request(Shutdown::Warm);
        runtime.block_on(tokio::time::timeout(DEADLINE, worker)).unwrap().unwrap().unwrap();
    }
    assert_eq!((progress.bodies.load(Ordering::Relaxed), is_idle()), (1, true));
}

#[test]
fn the_body_runs_once_if_redis_goes_before_the_last_part_is_counted() {
    the_body_runs_once(false);
}

#[test]
fn the_body_runs_once_if_redis_goes_before_the_body_is_sent() {
    the_body_runs_once(true);
}
