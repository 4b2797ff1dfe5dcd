//! Limits and unique tasks in a `TestApp`.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use celeriac::extract::State;
use celeriac::testing::TestApp;
use celeriac::{App, Task, TaskCall, TaskError};
use tokio::time::{Instant, sleep, timeout};

const SECOND: Duration = Duration::from_secs(1);

/// The name of each run, and when it has started.
#[derive(Clone, Default)]
struct Starts(Arc<Mutex<Vec<(String, Instant)>>>);

impl Starts {
    fn add(&self, name: String) {
        self.0.lock().unwrap().push((name, Instant::now()));
    }

    /// Such as `a@0 b@10`, in seconds since the first.
    fn text(&self) -> String {
        let starts = self.0.lock().unwrap();
        let show =
            |(name, at): &(String, Instant)| format!("{name}@{:.0}", (*at - starts[0].1).as_secs_f64());
        starts.iter().map(show).collect::<Vec<_>>().join(" ")
    }
}

#[celeriac::task(concurrency_limit = 1, concurrency_key = "{account}")]
async fn sync(State(starts): State<Starts>, account: String) {
    starts.add(account);
    sleep(30 * SECOND).await;
}

#[celeriac::task(global_rate_limit = "1/m")]
async fn shared_rate(State(starts): State<Starts>, name: String) {
    starts.add(name);
}

#[celeriac::task(rate_limit = "1/m")]
async fn own_rate(State(starts): State<Starts>, name: String) {
    starts.add(name);
}

#[celeriac::task(unique, unique_period = 60)]
async fn digest(State(starts): State<Starts>, name: String) {
    starts.add(name);
}

#[celeriac::task(unique)]
async fn flaky(task: Task, State(starts): State<Starts>, name: String) -> Result<(), TaskError> {
    starts.add(name);
    sleep(10 * SECOND).await;
    if task.retries() == 0 { Err(task.retry_in(900 * SECOND)) } else { Ok(()) }
}

fn app(limits_url: &str) -> (TestApp, Starts) {
    let starts = Starts::default();
    let builder = App::builder("test").limits_url(limits_url).state(starts.clone());
    let builder = builder.task(sync).task(shared_rate).task(own_rate).task(digest).task(flaky);
    (TestApp::new(builder.config(|config| config.worker_concurrency = Some(4))).unwrap(), starts)
}

/// Sends a call for each name, with a countdown in seconds.
async fn run(limits_url: &str, call: fn(String) -> TaskCall<()>, calls: &[(&str, u32)]) -> String {
    let (app, starts) = app(limits_url);
    for (name, countdown) in calls {
        app.send(call((*name).to_owned()).countdown(*countdown * SECOND)).await.unwrap();
    }
    timeout(3600 * SECOND, app.run_until_idle()).await.unwrap();
    starts.text()
}

const URL: &str = "redis://127.0.0.1:1/0";

#[tokio::test(start_paused = true)]
async fn keys_take_turns_within_their_concurrency() {
    assert_eq!(run(URL, sync::new, &[("a", 0), ("a", 0), ("a", 0), ("b", 0)]).await, "a@0 b@0 a@30 a@60");
}

#[tokio::test(start_paused = true)]
async fn limits_hold_without_a_url_unless_they_are_off() {
    assert_eq!(run("", sync::new, &[("a", 0), ("a", 0)]).await, "a@0 a@30");
    assert_eq!(run("false", sync::new, &[("a", 0), ("a", 0)]).await, "a@0 a@0");
}

#[tokio::test]
async fn a_worker_takes_its_broker_as_the_store_or_refuses_to_start() {
    let on =
        |broker: &str| App::builder("test").without_environment().broker(broker).state(Starts::default());
    for broker in ["sqlite:unused.db", "redis://127.0.0.1:1/0?visibility_timeout=5"] {
        assert!(on(broker).task(sync).build().unwrap().limit_store().is_some(), "{broker}");
        assert!(on(broker).task(own_rate).build().unwrap().limit_store().is_none(), "{broker}");
    }
    for broker in ["amqp://127.0.0.1:1", "redis://127.0.0.1:1;redis://127.0.0.1:2"] {
        let error = on(broker).task(sync).build().unwrap().worker().run().await.unwrap_err();
        assert!(error.to_string().contains("Set celeriac_limits_url"), "{error}");
    }
}

#[tokio::test(start_paused = true)]
async fn rates_follow_the_paused_clock() {
    let calls = [("a", 0), ("b", 0), ("c", 0)];
    assert_eq!(run(URL, shared_rate::new, &calls).await, "a@0 b@60 c@120");
    for url in ["false", URL] {
        assert_eq!(run(url, own_rate::new, &calls).await, "a@0 b@60 c@120");
    }
}

#[tokio::test(start_paused = true)]
async fn each_test_has_its_own_periods_and_touches_no_file() {
    let folder = tempfile::tempdir().unwrap();
    let url = format!("sqlite:///{}", folder.path().join("limits.db").display());
    for _ in 0..2 {
        let calls = [("a", 0), ("a", 0), ("b", 10), ("a", 50), ("a", 70)];
        assert_eq!(run(&url, digest::new, &calls).await, "a@0 b@10 a@70");
    }
    assert_eq!(folder.path().read_dir().unwrap().count(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_unique_task_keeps_its_key_while_it_runs_and_waits_for_its_retry() {
    let calls = [("a", 0), ("a", 5), ("a", 800), ("a", 1000)];
    assert_eq!(run(URL, flaky::new, &calls).await, "a@0 a@910 a@1000 a@1910");
}

#[tokio::test(start_paused = true)]
async fn a_jump_of_the_clock_ends_no_lease() {
    let (app, starts) = app(URL);
    app.send(sync::new("a".to_owned())).await.unwrap();
    app.send(sync::new("a".to_owned())).await.unwrap();
    app.start_worker().await;
    sleep(SECOND).await;
    tokio::time::advance(20 * SECOND).await;
    app.run_until_idle().await;
    assert_eq!(starts.text(), "a@0 a@30");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn it_is_idle_only_after_the_last_limited_task_on_a_real_clock() {
    #[celeriac::task(concurrency_limit = 1)]
    async fn short(State(starts): State<Starts>) {
        starts.add(String::new());
    }
    let starts = Starts::default();
    let app = TestApp::new(App::builder("test").limits_url(URL).state(starts.clone()).task(short)).unwrap();
    for _ in 0..100 {
        app.send(short::new()).await.unwrap();
    }
    app.run_until_idle().await;
    assert_eq!(starts.0.lock().unwrap().len(), 100);
}
