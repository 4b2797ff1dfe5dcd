//! Runs a request: from the check for revokes to the outcome of its code.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::pin;
use std::sync::Mutex;
use std::time::Instant;

use celeriac_protocol::{State, TaskMeta};
use tokio::sync::watch;

use super::backend::Backend;
use super::outcome::Running;
use super::time_limits::{self, Ended};
use super::tracer::Tracer;
use crate::base::wall::now;
use crate::observe::counters::TaskState;
use crate::observe::spans::OptionalSpan;
use crate::request::Request;
use crate::request::revokes::Revocation;
use crate::task::{ArgumentError, Context, Failure, Run, SoftLimit, Task, TaskError};

/// Runs a request and settles it.
pub(super) async fn run(tracer: &Tracer, request: Box<Request>) {
    if let Some(revocation) = tracer.revokes.check(&request.info, tracer.producer.now()) {
        return tracer.discard(request, revocation).await;
    }
    let span = OptionalSpan::running(&request.info, &tracer.hostname);
    span.around(pin!(run_in(span.clone(), tracer, request))).await;
}

async fn run_in(span: OptionalSpan, tracer: &Tracer, request: Box<Request>) {
    let info = request.info.clone();
    let body = match info.body.decode(&tracer.accept) {
        Ok(body) => body,
        Err(error) => return tracer.reject_body(request, &error.to_string()).await,
    };
    let soft_limit = info.policy.soft_time_limit.map(|_| watch::channel(false));
    let (notify, soft_limit) = soft_limit.map(|(notify, watch)| (notify, SoftLimit::new(watch))).unzip();
    let extended = tracer.extended(&info, &body.args, &body.kwargs);
    let task = Task::new(Context {
        headers: info.headers.clone(),
        queue: info.origin.queue.clone(),
        routing_key: info.origin.routing_key.clone(),
        redelivered: info.origin.redelivered,
        priority: info.properties.priority,
        hostname: tracer.hostname.clone(),
        soft_limit,
        environment: tracer.environment.clone(),
        additions: Mutex::default(),
    });
    // The types of the task parse the arguments: a panic there is a failure of the task.
    let prepare = || info.task.task.task.prepare(&task, body.args, body.kwargs);
    let prepared = catch_unwind(AssertUnwindSafe(prepare))
        .unwrap_or_else(|_| Err(ArgumentError::new("reading the arguments panicked")));
    let embed = body.embed;
    let mut running =
        Running { task, info, request, embed, extended, span, started: Instant::now(), undone: false };
    let code = match prepared {
        Ok(code) => running.span.around_blocking(code),
        Err(error) => {
            // It can never run here: it is rejected whatever its acknowledgement mode is, so that a
            // dead-letter exchange gets it.
            let event = running.fail(tracer, Failure::new("TypeError", error.to_string())).await;
            return running.reject_failed(tracer, event).await;
        }
    };
    let blocks = matches!(code, Run::Blocking(_));
    let code = running.task.with_middleware(code);
    let Some(code) = time_limits::start(code, &running.info.termination).await else {
        return tracer.discard(running.request, Revocation::Id).await;
    };
    if !running.info.policy.acks_late {
        let is_short = running.info.task.task.pace.is_short();
        if is_short { running.request.ack() } else { running.request.ack_now() }
    }
    running.info.progress.start(now(), tracer.pid);
    running.info.task.count_run();
    running.info.count(TaskState::Started, &tracer.counters);
    tracer.events.task("task-started", &running.info, |_| {});
    if running.info.policy.track_started {
        let meta = TaskMeta::started(running.task.id(), tracer.pid, &*tracer.hostname);
        running.store(tracer, meta).await;
    }
    running.started = code.since().into_std();
    let ended = time_limits::run(&running.task, code, blocks, &running.info, notify).await;
    if let Ended::Returned(outcome) = &ended
        && let Some(steps) = running.task.take_replacement(outcome.is_ok())
    {
        return Box::pin(running.replace(tracer, steps)).await;
    }
    match ended {
        Ended::Returned(Ok(value)) => running.succeed(tracer, value).await,
        Ended::Returned(Err(TaskError::Failure(failure))) => running.fail_or_retry(tracer, failure).await,
        Ended::Returned(Err(TaskError::Retry(options))) => running.retry(tracer, *options).await,
        Ended::Returned(Err(TaskError::Reject { requeue, reason })) => {
            running.info.count(TaskState::Rejected, &tracer.counters);
            running.span.record(|span| span.set_state(&State::Rejected));
            tracing::info!("Task {} rejected: {reason}", running.info.label());
            running.reject(tracer, requeue);
        }
        Ended::Returned(Err(TaskError::Ignore)) => running.ignore(tracer),
        Ended::TimedOut(limit) => running.time_out(tracer, limit).await,
        Ended::Terminated(signal) => running.terminate(tracer, signal).await,
    }
}
