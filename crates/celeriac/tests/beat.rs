//! Periodic tasks of a program that embeds its scheduler.

use std::collections::{HashMap, HashSet};
use std::sync::Mutex;
use std::time::Duration;

use celeriac::{App, Schedule, Task, TaskCall};
use tokio::sync::Notify;

static RUNS: Mutex<Vec<String>> = Mutex::new(Vec::new());
static ENOUGH: Notify = Notify::const_new();

#[celeriac::task(bind)]
async fn count(task: Task, _labels: HashMap<String, u8>) {
    let mut runs = RUNS.lock().unwrap();
    runs.push(task.id().to_owned());
    if runs.len() == 10 {
        ENOUGH.notify_waiters();
    }
}

#[tokio::test]
async fn schedulers_of_one_app_send_each_run_once() {
    let app = || {
        let labels = (0..20).map(|number| (number.to_string(), number)).collect();
        let often = Schedule::every(Duration::from_millis(50));
        App::builder("beat")
            .broker("memory://beat")
            .task(count)
            .schedule("count", often, count::new(labels))
            .build()
            .unwrap()
    };
    let (first, second, started) = (app(), app(), std::time::Instant::now());
    tokio::spawn(first.worker().run());
    let beats = [first, second].map(|app| tokio::spawn(app.beat().run_until(ENOUGH.notified())));
    for beat in beats {
        tokio::time::timeout(Duration::from_secs(100), beat).await.unwrap().unwrap();
    }
    let runs = RUNS.lock().unwrap();
    assert_eq!(runs.iter().collect::<HashSet<_>>().len(), runs.len());
    // Two leaders would need half the time.
    assert!(started.elapsed() >= Duration::from_millis(500));
}

#[celeriac::task(name = "report", cron = "0 25 * * *")]
async fn report() {}

#[test]
fn a_bad_schedule_names_its_entry_and_its_field() {
    let builder = || App::builder("beat").broker("memory://");
    let with = |schedule| builder().schedule("daily", schedule, TaskCall::<()>::new("task"));
    for (builder, error) in [
        (builder().task(report), "schedule: report: hour: expected 0 to 23, not \"25\""),
        (
            with(Schedule::cron("0 7 * * *").timezone("Berlin")),
            "schedule: daily: timezone: unknown time zone \"Berlin\"; use a name such as \"Europe/Berlin\"",
        ),
        (
            with(Schedule::every(Duration::ZERO)),
            "schedule: daily: every: expected an interval of at least 1ms",
        ),
        (
            with(Schedule::every(Duration::MAX).timezone("UTC")),
            "schedule: daily: timezone: only a crontab schedule can have a time zone",
        ),
    ] {
        assert_eq!(builder.build().unwrap_err().to_string(), error);
    }
}
