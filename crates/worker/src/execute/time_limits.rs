//! Runs the code of a native task within its time limits.
//!
//! - At the **soft limit**, the task is notified ([`Task::soft_time_limit`]). An async task that does not
//!   handle the limit is dropped and fails with `SoftTimeLimitExceeded`. Blocking code cannot be stopped: it
//!   runs on until the hard limit.
//! - At the **hard limit**, an async task is dropped. Blocking code runs on (`overruns.rs`), and its outcome
//!   is ignored. The task fails with `TimeLimitExceeded` (`outcome.rs`).

use std::panic::AssertUnwindSafe;
use std::time::Duration;

use celeriac_protocol::Value;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tokio::sync::{oneshot, watch};
use tokio::time::{Instant, sleep_until};

use crate::request::{RequestInfo, Termination};
use crate::task::{BlockingCode, Caught, Failure, Run, Task, TaskError};

pub(super) enum Exit {
    /// The code returned, panicked or was dropped at the soft time limit.
    Returned(Result<Value, TaskError>),
    /// It exceeded this hard time limit.
    TimedOut(Duration),
    /// Remote control terminated it as by this signal.
    Terminated(i32),
    /// It never started, because its arguments do not fit.
    Unrunnable(Failure),
}

/// The code of a task that has started, or starts when it is polled.
pub(super) enum StartedCode {
    Async(BoxFuture<'static, Result<Value, TaskError>>),
    /// Code on its own thread, with its start time.
    Blocking(BlockingCode, Instant),
}

impl StartedCode {
    /// Keeps the wait at the gate of [`start`] from counting against the time limits.
    pub(super) fn restart_clock(&mut self) {
        if let StartedCode::Blocking(_, since) = self {
            *since = Instant::now();
        }
    }

    pub(super) fn since(&self) -> Instant {
        match self {
            StartedCode::Async(_) => Instant::now(),
            StartedCode::Blocking(_, since) => *since,
        }
    }
}

/// Starts the code of a task. Blocking code waits for a free thread, and there until the sender of `gate` is dropped.
/// There an early task awaits its acknowledgement. Returns `None` if the task is terminated before it has a thread.
pub(super) async fn start(
    run: Run,
    gate: Option<oneshot::Receiver<()>>,
    termination: &Termination,
) -> Option<StartedCode> {
    match run {
        Run::Async(future) => Some(StartedCode::Async(future)),
        Run::Blocking(code) => {
            let (started, has_started) = oneshot::channel();
            let thread = BlockingCode::spawn(move || {
                let _ = started.send(Instant::now());
                gate.map(oneshot::Receiver::blocking_recv);
                code()
            });
            tokio::select! {
                biased;
                since = has_started => Some(StartedCode::Blocking(thread, since.unwrap_or_else(|_| Instant::now()))),
                _ = termination.requested() => None,
            }
        }
    }
}

/// Runs a task until it ends, exceeds a limit or is terminated. `soft_limit` notifies it of the soft time
/// limit. `blocks` says whether its own code blocks, also if async middleware is around it.
pub(super) async fn run(
    task: &Task,
    code: StartedCode,
    blocks: bool,
    info: &RequestInfo,
    soft_limit: Option<watch::Sender<bool>>,
) -> Exit {
    let policy = &info.policy;
    match code {
        StartedCode::Async(future) => {
            let guarded = AssertUnwindSafe(future).catch_unwind();
            if policy.time_limit.is_none() && policy.soft_time_limit.is_none() {
                return tokio::select! {
                    biased;
                    caught = guarded => Exit::Returned(caught.unwrap_or_else(TaskError::of_panic)),
                    signal = info.termination.requested() => Exit::Terminated(signal),
                };
            }
            within_limits(task, info, soft_limit, !blocks, Instant::now(), guarded).await
        }
        StartedCode::Blocking(thread, since) => {
            within_limits(task, info, soft_limit, /* can_be_dropped */ false, since, thread.join()).await
        }
    }
}

async fn within_limits(
    task: &Task,
    info: &RequestInfo,
    soft_limit: Option<watch::Sender<bool>>,
    can_be_dropped: bool,
    start: Instant,
    run: impl Future<Output = Caught>,
) -> Exit {
    let policy = &info.policy;
    let at = |limit: Option<Duration>| async move {
        match limit.and_then(|limit| start.checked_add(limit)) {
            Some(end) => sleep_until(end).await,
            None => std::future::pending().await,
        }
    };
    let (soft, hard) = (at(policy.soft_time_limit), at(policy.time_limit));
    tokio::pin!(run, soft, hard);
    let mut is_notified = false;
    loop {
        tokio::select! {
            biased;
            caught = &mut run => return Exit::Returned(caught.unwrap_or_else(TaskError::of_panic)),
            signal = info.termination.requested() => return Exit::Terminated(signal),
            () = &mut hard => return Exit::TimedOut(policy.time_limit.unwrap_or_default()),
            () = &mut soft, if !is_notified => {
                is_notified = true;
                let seconds = seconds(policy.soft_time_limit.unwrap_or_default());
                tracing::warn!("Soft time limit ({seconds}s) exceeded for {}[{}]", task.name(), task.id());
                if let Some(soft_limit) = &soft_limit {
                    soft_limit.send_replace(true);
                }
                let is_handled = task.request().soft_limit.as_ref().is_some_and(|limit| limit.is_handled());
                if can_be_dropped && !is_handled {
                    let failure = Failure::celery("SoftTimeLimitExceeded", seconds);
                    return Exit::Returned(Err(TaskError::Failure(failure)));
                }
            }
        }
    }
}

/// Seconds as Python prints them: `30`, `0.5`.
pub(super) fn seconds(time: Duration) -> String {
    time.as_secs_f64().to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn blocking_code_is_timed_from_its_start_on_a_busy_runtime() {
        let (sender, receiver) = std::sync::mpsc::channel();
        let code = Run::Blocking(Box::new(move || {
            sender.send(Instant::now())?;
            Ok(Value::Null)
        }));
        let termination = Termination::default();
        let (started, begun) = tokio::join!(start(code, None, &termination), async {
            receiver.recv().unwrap() + Duration::from_nanos(1)
        });
        assert!(started.unwrap().since() < begun);
    }
}
