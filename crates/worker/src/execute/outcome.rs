//! Handles a task's outcome: sends its callbacks, stores its state, counts it in its chord and settles its message.

use std::sync::Arc;
use std::time::Duration;

use celeriac_broker::commit::Collector;
use celeriac_protocol::result::Exception;
use celeriac_protocol::{Embed, Signature, State, TaskHeaders, TaskMeta, Value, repr};
use celeriac_results::{Error, Report};
use tokio::time::Instant;

use super::commit::Uncommitted;
use super::repeats;
use super::time_limits::seconds;
use super::tracer::Tracer;
use crate::base::arguments::without_values;
use crate::error::SendError;
use crate::metrics::counters::TaskState;
use crate::observe::spans::OptionalSpan;
use crate::publish::canvas::{after_success, in_place_of};
use crate::publish::sends;
use crate::request::{Outcome, Request, RequestInfo, Settlement};
use crate::task::{Checkpoints, Failure, Status, Task, TaskOptions};

/// A request whose arguments were passed to its task.
pub(super) struct Running {
    pub(super) task: Task,
    pub(super) info: Arc<RequestInfo>,
    pub(super) request: Box<Request>,
    /// The workflow in its message: callbacks, errbacks, the rest of its chain, and the body of its chord.
    pub(super) embed: Embed,
    pub(super) span: OptionalSpan,
    pub(super) started: Instant,
    /// How many tasks this process had sent at its start. If that is the same at its end, it has sent none.
    pub(super) sends: u32,
    /// Whether its result could not be stored or counted in its chord. Its message then goes back to the queue.
    pub(super) is_unstored: bool,
    /// Set once its code has ended, if its end is one commit.
    pub(super) uncommitted: Option<Box<Uncommitted>>,
}

/// The result of a task whose callbacks and next step are sent, and which is not stored yet.
pub(super) struct Success {
    pub(super) value: Value,
    /// The tasks that it has sent as callbacks or as its next step, in Celery's form for results.
    children: Vec<Value>,
    pub(super) runtime: Duration,
}

impl Running {
    pub(super) fn headers(&self) -> &TaskHeaders {
        &self.info.headers
    }

    pub(super) fn status(&self) -> &Status {
        &self.task.request().status
    }

    pub(super) fn options(&self) -> &TaskOptions {
        &self.info.task.task.options
    }

    pub(super) fn label(&self) -> String {
        self.info.label()
    }

    pub(super) fn checkpoints(&self) -> Option<&Checkpoints> {
        self.task.request().checkpoints.as_deref()
    }

    pub(super) async fn remove_checkpoints(&mut self) {
        if let Some(checkpoints) = self.checkpoints() {
            Box::pin(checkpoints.remove()).await;
        }
    }

    pub(super) fn collector(&self) -> Option<Arc<Collector>> {
        self.uncommitted.as_ref().map(|uncommitted| uncommitted.collector.clone())
    }

    /// Commits what its end has collected, if anything. Returns false if this outcome does not count: the message runs
    /// again, or the task has failed instead.
    pub(super) async fn commit(&mut self, tracer: &Tracer, outcome: Outcome) -> bool {
        let Some(uncommitted) = &self.uncommitted else { return true };
        // Boxed, so that the futures of all other tasks stay small.
        match Box::pin(uncommitted.commit(tracer, &self.request, outcome)).await {
            Ok(()) => !self.request.is_end_dropped(),
            Err(_) if self.info.progress.has_failed() => true,
            Err(error) => {
                Box::pin(self.fail(tracer, Failure::from_error(&error), Outcome::Failed)).await;
                false
            }
        }
    }

    /// Whether this is a step of a chain that another delivery may have run too.
    pub(super) fn may_be_repeated(&self) -> bool {
        repeats::may_be_repeated(&self.info, &self.embed)
    }

    /// Sends the callbacks and the next step of the chain. If that fails, so does the task, and this returns `None`.
    pub(super) async fn succeed(&mut self, tracer: &Tracer, value: Value) -> Option<Success> {
        let runtime = self.started.elapsed();
        self.info.record_runtime(runtime.as_secs_f64());
        if self.may_be_repeated() {
            // Drops the next step from `embed` if the other delivery has sent it.
            repeats::continue_once(tracer, &self.request, &mut self.embed).await;
        }
        let mut embed = std::mem::take(&mut self.embed);
        let followed = after_success(&tracer.chords.sender(self.headers()), &mut embed, &value).await;
        self.embed = embed;
        match followed {
            Ok(children) => {
                // A run that has sent nothing need not be repeated if the broker loses recent messages.
                if sends::count() == self.sends {
                    self.info.progress.sent_nothing();
                }
                self.info.count(TaskState::Succeeded, &tracer.counters);
                self.span.record(|span| span.set_state(&State::Success));
                Some(Success { value, children, runtime })
            }
            Err(error) => {
                Box::pin(self.fail(tracer, Failure::from_error(&error), Outcome::Failed)).await;
                None
            }
        }
    }

    /// Stores the result, counts the task in its chord and settles its message, in this order.
    pub(super) async fn finish(&mut self, tracer: &Tracer, Success { value, children, runtime }: Success) {
        let shown = (tracing::enabled!(tracing::Level::INFO) || tracer.events.wants_tasks())
            .then(|| repr::value(&value));
        let part = self.embed.chord.is_some().then(|| TaskMeta::success(self.task.id(), value.clone()));
        if !self.info.policy.ignore_result {
            let mut meta = TaskMeta::success(self.task.id(), value);
            meta.children = children;
            match self.store(tracer, meta).await {
                _ if self.is_unstored => return self.request.end(Outcome::Unstored, &tracer.events),
                // `rpc://` is left out, because it has already sent the encoding error to the caller.
                Some(error @ Error::Encode { .. }) if tracer.store.name() != "rpc" => {
                    return Box::pin(self.fail_to_encode(tracer, &error)).await;
                }
                _ => {}
            }
        }
        // `end_part` counts it in its chord, and is false if the store fails. The box keeps other tasks' futures small.
        let ended = Uncommitted::ended(&self.uncommitted, &self.info);
        if let Some(meta) = part
            && !Box::pin(tracer.end_part(ended, self.embed.chord.as_ref(), &meta)).await
        {
            return self.request.end(Outcome::Unstored, &tracer.events);
        }
        if !self.commit(tracer, Outcome::Succeeded).await {
            return;
        }
        if let Some(shown) = shown {
            let runtime = runtime.as_secs_f64();
            tracing::info!("Task {} succeeded in {runtime:.6}s: {shown}", self.label());
            self.request.report(Outcome::Succeeded, &tracer.events, |fields| {
                fields.insert("result", shown);
                fields.insert("runtime", runtime);
            });
        }
        self.request.end(Outcome::Succeeded, &tracer.events);
        self.remove_checkpoints().await;
    }

    pub(super) async fn time_out(&mut self, tracer: &Tracer, limit: Duration) {
        tracing::error!("Hard time limit ({}s) exceeded for {}", seconds(limit), self.label());
        let failure = Failure::new("billiard.exceptions.TimeLimitExceeded", seconds(limit));
        self.fail(tracer, failure, Outcome::TimedOut).await;
    }

    pub(super) async fn terminate(&mut self, tracer: &Tracer, signal: i32) {
        self.info.count(TaskState::Revoked, &tracer.counters);
        self.span.record(|span| span.set_state(&State::Revoked));
        tracing::info!("Task {} terminated by remote control (signal {signal})", self.label());
        tracer.announce_revoked(&self.info, "terminated", Some(signal), /* expired */ false).await;
        self.request.end(Outcome::Revoked, &tracer.events);
        self.remove_checkpoints().await;
    }

    /// Handles a failure, and settles the message as its outcome demands.
    pub(super) async fn fail(&mut self, tracer: &Tracer, failure: Failure, outcome: Outcome) {
        self.info.count(TaskState::Failed, &tracer.counters);
        self.span.record(|span| {
            span.set_state(&State::Failure);
            span.set_failure(&failure);
        });
        if let Some(checkpoints) = self.checkpoints() {
            let is_final = true;
            Box::pin(checkpoints.save(is_final)).await;
        }
        let (shown, traceback) = (failure.repr(), traceback(&self.label(), &tracer.hostname, &failure));
        log_failure(&self.label(), &tracer.hostname, failure.clone());
        let meta = TaskMeta::failure(self.task.id(), exception(&failure), Some(traceback.clone()));
        if self.info.policy.store_errors {
            self.store(tracer, meta.clone()).await;
        }
        if self.is_unstored {
            return self.request.end(Outcome::Unstored, &tracer.events);
        }
        let Embed { errbacks, chain, chord, .. } = std::mem::take(&mut self.embed);
        let ended = Uncommitted::ended(&self.uncommitted, &self.info);
        // The failure counts in the task's chord, and the later steps of its chain are stored as failed.
        self.is_unstored = !(tracer.end_part(ended, chord.as_ref(), &meta).await
            && (chain.is_empty() || tracer.chords.abandon(ended, chain, &meta).await));
        if self.is_unstored {
            return self.request.end(Outcome::Unstored, &tracer.events);
        }
        tracer.call_errbacks(self.headers(), &self.info.origin, &self.info.body, &meta, errbacks).await;
        let runs_again = self.request.ending(outcome).settlement == Some(Settlement::Requeue);
        if !runs_again {
            tracer.keep(&self.info, &shown, &traceback).await; // for `celeriac_keep_failed`
        }
        self.commit(tracer, outcome).await;
        self.request.end(outcome, &tracer.events);
        self.request.report(outcome, &tracer.events, |fields| {
            fields.insert("exception", shown);
            fields.insert("traceback", traceback);
        });
    }

    /// Handles `Ignore`: no state is stored.
    pub(super) async fn ignore(&mut self, tracer: &Tracer) {
        if !self.commit(tracer, Outcome::Ignored).await {
            return;
        }
        self.info.count(TaskState::Rejected, &tracer.counters);
        self.span.record(|span| span.set_state(&State::from_name("IGNORED")));
        tracing::info!("Task {} ignored", self.label());
        self.request.end(Outcome::Ignored, &tracer.events);
        self.remove_checkpoints().await;
    }

    /// Sends the steps that take the place of the task, which then ends as by `Ignore`.
    pub(super) async fn replace(&mut self, tracer: &Tracer, steps: Result<Vec<Signature>, SendError>) {
        let (headers, reply_to) = (&*self.info.headers, self.info.properties.reply_to.as_deref());
        let sent = match steps.map(|steps| in_place_of(headers, self.embed.clone(), reply_to, steps)) {
            Ok(workflow) => tracer.chords.sender(headers).send(workflow, /* args */ &[]).await,
            Err(error) => Err(error),
        };
        match sent {
            Ok(_) => self.ignore(tracer).await,
            Err(error) => self.fail(tracer, Failure::from_error(&error), Outcome::Failed).await,
        }
    }

    /// Stores a state, and sets `is_unstored` if that fails and the message can still return to its queue.
    pub(super) async fn store(&mut self, tracer: &Tracer, mut meta: TaskMeta) -> Option<Error> {
        let status = self.status();
        status.forget_delayed(); // this state replaces an earlier one that still waits for the store
        meta.extended = status.extended.as_deref().cloned();
        let (reply_to, settled) = (self.info.reply_to(), self.info.is_settled());
        let mut report = Report::new(self.headers(), &reply_to);
        (report.queue, report.body) = (Some(&*self.info.origin.queue), Some(&self.info.body));
        report.first_run = status.first_run; // lets the store replace a success from before this run
        let error = tracer.store(meta, report).await;
        self.is_unstored = !settled && error.as_ref().is_some_and(Error::is_recoverable);
        error
    }

    /// Fails a task whose result the store cannot hold. The next step of its chain is sent already.
    async fn fail_to_encode(&mut self, tracer: &Tracer, error: &Error) {
        self.embed.chain.clear();
        let failure = Failure::new("kombu.exceptions.EncodeError", error.to_string());
        self.fail(tracer, failure, Outcome::Failed).await;
    }
}

fn log_failure(label: &str, hostname: &str, mut failure: Failure) {
    // The worker's own errors may quote arguments, which must stay out of the log. Other errors are logged whole.
    if matches!(&*failure.kind, "TypeError" | "MaxRetriesExceededError") {
        failure.message = without_values(&failure.message).to_owned();
    }
    tracing::error!(
        "Task {label} raised unexpected: {}\n{}",
        failure.repr(),
        traceback(label, hostname, &failure)
    );
}

fn exception(failure: &Failure) -> Exception {
    Exception::new(&failure.kind, failure.module.as_deref().unwrap_or("celery.exceptions"), &failure.message)
}

/// A text in the format of a Python traceback, with the causes of the failure.
pub(super) fn traceback(label: &str, hostname: &str, failure: &Failure) -> String {
    let mut text = format!("Traceback (most recent call last):\n  Task {label} on {hostname}\n");
    for cause in failure.causes.iter().rev() {
        text.push_str(&format!("  caused by: {cause}\n"));
    }
    text.push_str(&format!("{}: {}", failure.kind, failure.message));
    text
}
