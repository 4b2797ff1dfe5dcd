//! The warnings at a worker's start about options of a task that do nothing alone.

use std::io;

use celeriac::{App, AppBuilder, Task};
use tracing::Level;

use crate::log::Log;

fn warnings(builder: AppBuilder) -> String {
    let (app, log) = (builder.broker("memory://ineffective").build().unwrap(), Log::at(Level::WARN));
    drop(app.worker());
    log.text()
}

/// Checks the one warning of an app with a result store, or that there is none.
macro_rules! check {
    ($expected:literal: [$($options:tt)*] $($function:tt)*) => {{
        #[celeriac::task(name = "job", $($options)*)]
        $($function)* -> io::Result<()> {
            Ok(())
        }
        let text = warnings(App::builder("test").result_backend("memory://ineffective").task(job));
        assert!(text.contains($expected), "{}: {text}", $expected);
        assert_eq!(text.lines().count(), usize::from(!$expected.is_empty()), "{text}");
    }};
}

#[test]
fn options_of_retries_need_something_that_retries() {
    check!("job: max_retries and retry_backoff have no effect, because nothing asks for a retry; add autoretry":
        [max_retries = 5, retry_backoff = 0.1] async fn job());
    check!("default_retry_delay has no effect, because nothing": [default_retry_delay = 1] fn job());
    check!("task.retry() does not back off": [max_retries = 5, retry_backoff] fn job(_task: Task));
    check!("retry_backoff_max and retry_jitter have no effect, because the task has no retry_backoff":
        [autoretry, retry_backoff_max = 9, retry_jitter] fn job());
    check!("retry_backoff replaces it": [autoretry, retry_backoff, default_retry_delay = 1] fn job());

    check!("": [max_retries = 0, retry_backoff = false, retry_jitter = false] fn job());
    check!("": [max_retries = 5, default_retry_delay = 1] fn job(_call: Task));
    check!("": [autoretry, max_retries = 5, retry_backoff, retry_backoff_max = 9, retry_jitter] fn job());
    check!("": [autoretry_for = io::Error, retry_backoff, default_retry_delay = 1] fn job(_task: Task));
    check!("": [retry_if = |_| true, max_retries = 5] fn job());
}

#[test]
fn other_options_name_what_they_need() {
    const LONG: u64 = 60;
    check!("add acks_late": [acks_on_failure_or_timeout = false] fn job());
    check!("ignores its result": [track_started, ignore_result] fn job());
    check!("check task.is_over_soft_time_limit()": [soft_time_limit = 1] fn job());
    check!("time_limit is shorter": [soft_time_limit = LONG, time_limit = 1] async fn job());
    check!("has no checkpoints": [resumable] async fn job());

    check!("": [acks_late, acks_on_failure_or_timeout = false, track_started, soft_time_limit = 1] async fn job());
    check!("": [resumable, acks_on_failure_or_timeout = false, soft_time_limit = 1] fn job(_task: Task));
}

#[celeriac::task(max_retries = 5, acks_on_failure_or_timeout = false, track_started)]
async fn relies_on_its_app() {}

#[test]
fn the_app_may_have_what_is_missing() {
    let builder = App::builder("test").task(relies_on_its_app);
    let text = warnings(builder.clone());
    assert!(text.lines().count() == 3 && text.contains("no result_backend is set"), "{text}");
    let builder =
        builder.result_backend("memory://ineffective").config(|config| config.task_acks_late = true);
    assert_eq!(warnings(builder.middleware(|_, next| next.run())), "");
}
