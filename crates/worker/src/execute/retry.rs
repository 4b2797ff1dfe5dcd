//! Retries of native tasks.

use std::time::Duration;

use celeriac_protocol::result::Exception;
use celeriac_protocol::{State, TaskMeta};
use chrono::{DateTime, Utc};

use super::outcome::{Running, traceback};
use super::time_limits::seconds;
use super::tracer::Tracer;
use crate::base::outbox::Write;
use crate::metrics::counters::TaskState;
use crate::publish::expiration;
use crate::request::{Outcome, forget_delay};
use crate::task::{Failure, RetryOptions};

/// How far the clock of the worker that runs the retry may be ahead.
const SKEW: Duration = Duration::from_millis(500);

impl Running {
    /// Handles a failure: with `autoretry`, the task runs again while a retry is left.
    pub(super) async fn fail_or_retry(&mut self, tracer: &Tracer, failure: Failure) {
        let countdown = self.options().automatic_retry_delay(self.task.retries());
        // A task that has moved to Rust also obeys the `autoretry_for` of the Python task with its name.
        let is_retried =
            self.options().autoretry || tracer.environment.python.retries(self.task.name(), &failure);
        if countdown.is_none() || !is_retried {
            return self.fail(tracer, failure, Outcome::Failed).await;
        }
        self.retry(tracer, RetryOptions { countdown, cause: Some(failure), ..RetryOptions::default() }).await;
    }

    /// Sends the task again, with its ETA and one retry more.
    pub(super) async fn retry(&mut self, tracer: &Tracer, options: RetryOptions) {
        let limit = options.max_retries.or(self.options().max_retries);
        if limit.is_some_and(|limit| self.task.retries() >= limit) {
            let failure = options.cause.unwrap_or_else(|| self.retries_exceeded());
            return self.fail(tracer, failure, Outcome::Failed).await;
        }
        let countdown = options.countdown.unwrap_or(self.options().default_retry_delay);
        let now = tracer.producer.now();
        let eta = options.eta.unwrap_or_else(|| later(now, countdown));
        // The body is sent again as it was received.
        let mut message = self.info.message();
        message.headers.retries = message.headers.retries.saturating_add(1);
        message.headers.eta = Some(eta);
        forget_delay(&mut message.headers.other); // with the headers of an earlier delay, RabbitMQ may drop it
        if self.checkpoints().is_some() {
            message.headers.expires = None; // a resumable task would expire when it is half done
        }
        // The expiration is relative: it is the remaining time from now on.
        let left = message.headers.expires.map(|expires| (expires - now).to_std().unwrap_or_default());
        message.properties.expiration = message.properties.expiration.and(left).and_then(expiration);
        self.info.note_retry(); // if this worker dies from now on, others must not fail the task
        self.info.note_retry_eta(eta); // a unique task keeps its key until then
        let (origin, write) =
            (&self.info.origin, Write::to_queue(&self.info.origin.queue, "retry", self.headers()));
        // `insist` repeats the write while the broker is away.
        let sent =
            tracer.outbox.writes.insist(write, |_| tracer.producer.forward(origin, message.clone())).await;
        if let Err(error) = sent {
            // As in Celery, a task whose retry cannot be sent is rejected (`celery/app/task.py`, `retry`).
            return self.fail(tracer, Failure::from_error(&error), Outcome::Unrunnable).await;
        }
        self.info.count(TaskState::Retried, &tracer.counters);

        let wait = seconds(options.eta.map_or(countdown, |eta| (eta - now).to_std().unwrap_or_default()));
        let traceback = options.cause.as_ref().map(|cause| traceback(&self.label(), &tracer.hostname, cause));
        let has_causes = options.cause.as_ref().is_some_and(|cause| !cause.causes.is_empty());
        let cause = options.cause.map(|cause| cause.repr());
        let reason = cause.as_ref().map(|cause| format!(": {cause}")).unwrap_or_default();
        let reason = format!("Retry in {wait}s{reason}");
        self.span.record(|span| {
            span.set_state(&State::Retry);
            span.set_retry_reason(&reason);
        });
        // The caller of `rpc://` keeps the last reply. A retry that is due at once may end before `RETRY` arrives,
        // which would then replace its outcome.
        let may_be_outdated = tracer.store.name() == "rpc" && eta <= tracer.producer.now() + SKEW;
        if !self.info.policy.ignore_result && !may_be_outdated {
            let exception = Exception::new("Retry", "celery.exceptions", &reason);
            self.store(tracer, TaskMeta::retry(self.task.id(), exception, traceback.clone())).await;
        }
        if !self.commit(tracer, Outcome::Retried).await {
            return;
        }
        match traceback.as_ref().filter(|_| has_causes) {
            Some(traceback) => tracing::info!("Task {} retry: {reason}\n{traceback}", self.label()),
            None => tracing::info!("Task {} retry: {reason}", self.label()),
        }
        self.request.end(Outcome::Retried, &tracer.events);
        self.request.report(Outcome::Retried, &tracer.events, |fields| {
            fields.insert("exception", cause.unwrap_or_else(|| "None".to_owned()));
            fields.insert("traceback", traceback.unwrap_or_default());
        });
    }

    fn retries_exceeded(&self) -> Failure {
        let headers = self.headers();
        let text = format!(
            "Can't retry {} args:{} kwargs:{}",
            self.label(),
            headers.argsrepr.as_deref().unwrap_or("()"),
            headers.kwargsrepr.as_deref().unwrap_or("{}"),
        );
        Failure::celery("MaxRetriesExceededError", text)
    }
}

/// `now` plus a countdown, as far as dates go.
fn later(now: DateTime<Utc>, countdown: Duration) -> DateTime<Utc> {
    let countdown = chrono::Duration::from_std(countdown).unwrap_or(chrono::Duration::MAX);
    now.checked_add_signed(countdown).unwrap_or(DateTime::<Utc>::MAX_UTC)
}
