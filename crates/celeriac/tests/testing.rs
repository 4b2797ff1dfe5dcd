//! `TestApp`, as the tests of a program use it.

mod clock;
mod limits;
mod queues;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use celeriac::extract::State;
use celeriac::testing::TestApp;
use celeriac::{App, Schedule, SendError, TaskError};
use tokio::time::Instant;

const DAY: Duration = Duration::from_secs(24 * 3600);

#[celeriac::task(name = "sign_up")]
async fn sign_up(State(app): State<App>, name: String) -> Result<(), SendError> {
    tokio::time::sleep(DAY).await;
    app.send(remind::new(name).countdown(30 * DAY)).await.map(drop)
}

#[celeriac::task(name = "remind", queue = "mail", autoretry, max_retries = 1, default_retry_delay = 86400)]
fn remind(name: String) -> Result<(), TaskError> {
    Err(TaskError::new("OSError", name))
}

fn app() -> TestApp {
    // Nothing listens there.
    let builder = App::builder("test").broker("amqp://127.0.0.1:1//").result_backend("redis://127.0.0.1:1/0");
    TestApp::new(builder.task(sign_up).task(remind)).unwrap()
}

#[tokio::test(start_paused = true)]
async fn calls_expire_by_the_paused_clock() {
    let app = app();
    let result = app.send(remind::new(String::new()).countdown(2 * DAY).expires(DAY)).await.unwrap();
    app.run_until_idle().await;
    assert_eq!(result.state().await, Ok(celeriac::State::Revoked));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn it_is_idle_only_after_the_last_retry_on_a_real_clock() {
    #[celeriac::task(autoretry, max_retries = 200, default_retry_delay = 0)]
    fn fail() -> Result<(), String> {
        Err(String::new())
    }
    let app = TestApp::new(App::builder("test").task(fail)).unwrap();
    let result = app.send(fail::new()).await.unwrap();
    app.run_until_idle().await;
    assert_eq!((app.sent().len(), result.state().await), (201, Ok(celeriac::State::Failure)));
}

#[tokio::test]
#[should_panic(expected = "sign_up('Bob',) {} was not sent. Sent: [sign_up('Ada',) {}]")]
async fn a_missing_call_lists_what_was_sent() {
    let app = app();
    app.send(sign_up::new("Ada".to_owned())).await.unwrap();
    app.assert_sent(sign_up::new("Bob".to_owned()));
}

#[tokio::test(start_paused = true)]
async fn a_revoke_counts_also_before_the_worker_starts() {
    let app = app();
    let result = app.send(remind::new(String::new()).countdown(DAY)).await.unwrap();
    result.revoke(&app).await.unwrap();
    app.run_until_idle().await;
    assert_eq!(result.state().await, Ok(celeriac::State::Revoked));
}

#[tokio::test(start_paused = true)]
async fn revokes_expire_by_the_paused_clock() {
    #[celeriac::task]
    async fn mark(State(has_run): State<Arc<AtomicBool>>) {
        has_run.store(true, Ordering::Relaxed);
    }
    for (hours, runs) in [(2, false), (4, true)] {
        let has_run = Arc::<AtomicBool>::default();
        let app = TestApp::new(App::builder("test").state(has_run.clone()).task(mark)).unwrap();
        app.start_worker().await;
        app.control().revoke(["first"]).await.unwrap();
        tokio::time::sleep(DAY / 24 * hours).await;
        // As in Celery, the next revoke removes those that are older than three hours.
        app.control().revoke(["second"]).await.unwrap();
        tokio::time::sleep(Duration::from_secs(1)).await;
        app.send(mark::new().task_id("first")).await.unwrap();
        app.run_until_idle().await;
        assert_eq!(has_run.load(Ordering::Relaxed), runs, "after {hours} hours");
    }
}

#[celeriac::task(name = "tick", every = "10m")]
async fn tick() {}

#[tokio::test(start_paused = true)]
async fn periodic_tasks_follow_the_paused_clock() {
    let builder = App::builder("test").task(tick).schedule(
        "hourly",
        Schedule::cron("0 * * * *"),
        tick::new().priority(1),
    );
    let app = TestApp::new(builder).unwrap();
    tokio::time::sleep(DAY).await;
    app.beat().run_until(tokio::time::sleep(Duration::from_secs(3601))).await;
    let count = |priority| app.sent().iter().filter(|sent| sent.priority == priority).count();
    assert!(count(None) == 6 && (1..=2).contains(&count(Some(1))), "{:?}", app.sent());
}

#[tokio::test(start_paused = true)]
async fn time_limits_and_results_follow_the_paused_clock() {
    #[celeriac::task(time_limit = 600)]
    async fn hang() {
        std::future::pending::<()>().await;
    }
    let app = TestApp::new(App::builder("test").task(hang)).unwrap();
    let result = app.send(hang::new()).await.unwrap();
    app.run_until_idle().await;
    assert_eq!(result.state().await, Ok(celeriac::State::Failure));
    tokio::time::advance(DAY).await;
    assert_eq!(result.state().await, Ok(celeriac::State::Pending));
}

#[tokio::test(start_paused = true)]
async fn no_setting_leads_to_a_server() {
    #[celeriac::task(unique, acks_late, resumable)]
    async fn work(task: celeriac::Task) -> Result<(), TaskError> {
        task.step("first", async { Ok::<_, std::convert::Infallible>(1) }).await??;
        Err(TaskError::new("OSError", "it fails"))
    }
    let server = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    server.set_nonblocking(true).unwrap();
    let url = format!("redis://{}/0", server.local_addr().unwrap());
    let builder =
        App::builder("test").broker(&url).result_backend(&url).control_broker(&url).limits_url(&url);
    let builder = builder.task(work).task(tick).config(|config| {
        (config.task_send_sent_event, config.worker_send_task_events) = (true, true);
    });
    let real = builder
        .config(|config| (config.celeriac_keep_failed, config.celeriac_keep_revokes) = (true, Some(true)));
    let app = TestApp::new(&real.build().unwrap()).unwrap();
    let result = app.send(work::new()).await.unwrap();
    app.beat().run_until(app.run_until_idle()).await;
    app.control().revoke(["other"]).await.unwrap();
    assert_eq!(result.state().await, Ok(celeriac::State::Failure));
    assert_eq!(server.accept().unwrap_err().kind(), std::io::ErrorKind::WouldBlock);
}

mod long {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn weeks_of_countdowns_and_retries_pass_in_all_queues() {
        let (app, other, start) = (app(), app(), Instant::now());
        let result = app.send(sign_up::new("Ada".to_owned()).priority(3)).await.unwrap();
        tokio::time::sleep(DAY).await;
        assert_eq!((app.sent().len(), result.ready().await), (1, Ok(false)));

        app.run_until_idle().await;
        let days = start.elapsed().as_secs_f64() / DAY.as_secs_f64();
        assert!((33.0..33.001).contains(&days), "{days}");
        let sent = app.sent();
        let sent: Vec<_> = sent
            .iter()
            .map(|sent| (&*sent.task, sent.queue.as_deref(), sent.countdown, sent.retries))
            .collect();
        let mail = Some("mail");
        assert_eq!(
            sent,
            [
                ("sign_up", Some("celery"), None, 0),
                ("remind", mail, Some(30 * DAY), 0),
                ("remind", mail, Some(DAY), 1)
            ]
        );
        assert_eq!(app.assert_sent(sign_up::new("Ada".to_owned())).priority, Some(3));
        assert_eq!(other.sent(), []);
    }
}
