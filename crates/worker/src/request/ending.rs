//! How a task ends, and whether it can run twice. This file only decides: it has no I/O, no clock and no lock.
//!
//! A task that has started runs again in these cases:
//!
//! 1. **Its message returns to the queue.** [`ending`] says when, unless a crash, a cold shutdown or a cancellation ends
//!    the run first: a message that nobody settles returns too. An early task is acknowledged at its start, and only the
//!    first settlement counts, so this happens only to late and [postponed](AckMode::Postponed) tasks.
//!    `celeriac_max_deliveries` limits how often a task returns that kills its process.
//! 2. **The broker loses its acknowledgement**, early or late, and delivers the message again. Celery then always runs it.
//!    [`redelivery`] says when this worker skips that run.
//! 3. **Its message was sent twice**, because the sender got no confirmation. `resend.rs` says when a worker risks that.
//! 4. **The limit store returns a late task** whose permit has expired, or `limits/reruns.rs` sends it again.
//!
//! Messages that never become a task here, such as invalid ones or those that move to the store, are settled in `consume/`.
//!
//! [`ending`] and [`redelivery`] are called at different times. A message is settled as soon as the outcome is stored,
//! or at the start. Whether a fault of the broker has *spoiled* the run, by losing its result or a message that it
//! sent, is known only when the request is dropped.

use crate::acks::RerunReason;

/// When a task's message is acknowledged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum AckMode {
    /// At its start. This is the default.
    Early,
    /// At its end, whatever the outcome: an early task in a pool that blocks Celery's event loop.
    Postponed,
    /// At its end (`acks_late`).
    Late,
    /// The same, without `acks_on_failure_or_timeout`.
    LateUnlessFailed,
}

/// What has become of a task on this worker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// It has returned, and what follows it is sent.
    Succeeded,
    /// It has sent its retry, which is a new message.
    Retried,
    /// It has raised an error.
    Failed,
    /// It has exceeded its hard time limit.
    TimedOut,
    /// Its arguments do not fit, or its retry cannot be sent.
    Unrunnable,
    /// Its result could not be stored, or not be counted in its chord.
    Unstored,
    /// It has raised `Reject`.
    Rejected {
        /// Whether it asks to run again.
        requeue: bool,
    },
    /// It has raised `Ignore`, or has replaced itself.
    Ignored,
    /// It was revoked or terminated, has expired, or is the duplicate of a unique task.
    Revoked,
    /// Another message does its work, or has done it.
    Superseded,
    /// It has stopped at a checkpoint, and the broker has the copy that continues it.
    HandedOver,
    /// It has stopped at a checkpoint, and its own message has to continue it.
    HandedOverWithoutCopy,
    /// Its arguments do not fit the keys of its limits, and its failure is stored.
    Unfit,
    /// Celery's `trace_task` itself has raised an error, so no end is reported. Celery runs such a late task again
    /// after a restart.
    Untraced {
        /// Whether this was its first delivery. Only that one is requeued, because the limit store gives it out again
        /// at once.
        is_first: bool,
    },
    /// Rust cannot read its body or the keys of its limits, or its message is past a limit of Python's decoders.
    Unreadable,
    /// Python cannot be given its message, or Celery raises an error when it stores the outcome.
    Invalid,
    /// Celery's own `Request` has chosen the settlement, and the events with it. It does so for an app's own classes, and
    /// for a Python task that its process has not finished. It requeues a late task whose process has died if that has
    /// `reject_on_worker_lost`, and one that has timed out if that lacks `acks_on_failure_or_timeout`.
    DecidedByCelery(Settlement),
}

/// What the broker is told about a delivery.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Settlement {
    /// The message is done. The acknowledgement may wait for a batch.
    Ack,
    /// The same, sent at once.
    AckNow,
    /// The message returns to its queue, so its task runs again. That counts towards the queue's delivery limit.
    Requeue,
    /// The same for a task that has not failed, which does not count if the broker can tell the two apart.
    PutBack,
    /// The message is dropped, or goes to a dead-letter exchange.
    Reject,
}

impl Settlement {
    /// The settlement for Celery's `reject(requeue)`.
    pub fn refusal(requeue: bool) -> Self {
        if requeue { Settlement::Requeue } else { Settlement::Reject }
    }
}

/// What follows from an outcome.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Ending {
    /// It has no effect on an early task that has started, because its start has acknowledged the message.
    pub settlement: Option<Settlement>,
    /// Whether monitors get `task-rejected`, provided that this settlement is the first.
    pub reports_rejection: bool,
    /// The event that carries the result or the exception.
    pub event: Option<&'static str>,
}

/// Decides what happens to a task's message (`celery/worker/request.py`, `on_success`, `on_retry` and `on_failure`).
pub(crate) fn ending(outcome: Outcome, mode: AckMode) -> Ending {
    use Settlement::{Ack, AckNow, PutBack, Reject, Requeue};

    let late_ack = if mode == AckMode::Early { None } else { Some(Ack) };
    let finished = |event| Ending { settlement: late_ack, reports_rejection: false, event: Some(event) };
    let refused = |settlement, event| Ending { settlement: Some(settlement), reports_rejection: true, event };
    let silent = |settlement| Ending { settlement: Some(settlement), reports_rejection: false, event: None };

    match (outcome, mode) {
        (Outcome::Succeeded, _) => finished("task-succeeded"),
        (Outcome::Retried, _) => finished("task-retried"),
        (Outcome::Failed, AckMode::LateUnlessFailed) => refused(Reject, Some("task-failed")),
        (Outcome::TimedOut, AckMode::LateUnlessFailed) => refused(Requeue, None),
        (Outcome::Failed | Outcome::TimedOut, _) => finished("task-failed"),
        (Outcome::Unrunnable, _) => refused(Reject, Some("task-failed")),
        (Outcome::Unstored, _) => refused(Requeue, None),
        // Celery ignores `Reject` from an early task, even while the acknowledgement waits to be sent.
        (Outcome::Rejected { .. }, AckMode::Postponed) => silent(Ack),
        (Outcome::Rejected { requeue }, _) => refused(Settlement::refusal(requeue), None),
        (Outcome::Ignored | Outcome::Revoked | Outcome::Superseded | Outcome::Unfit, _) => silent(Ack),
        (Outcome::Untraced { is_first: true }, AckMode::Late | AckMode::LateUnlessFailed) => silent(Requeue),
        (Outcome::Untraced { .. }, _) => silent(Ack),
        // Until the acknowledgement arrives, the broker has two messages of this task.
        (Outcome::HandedOver, _) => silent(AckNow),
        (Outcome::HandedOverWithoutCopy, _) => silent(PutBack),
        (Outcome::Unreadable, _) => silent(Reject),
        (Outcome::Invalid, _) => refused(Reject, None),
        (Outcome::DecidedByCelery(settlement), _) => silent(settlement),
    }
}

/// What is known about the run of an acknowledged task.
#[derive(Debug, Clone, Copy)]
pub(crate) struct FirstRun {
    /// It has no outcome, or its result or one of its messages is not confirmed.
    pub may_be_spoiled: bool,
    pub has_failed: bool,
    /// It may have sent a message, such as the next step of its chain.
    pub may_have_sent: bool,
    /// Its message can be told from other calls: it has a random id, and `celeriac_skip_repeats` is on.
    pub is_recognizable: bool,
    /// It has come from the limit store, and not from the broker.
    pub is_from_store: bool,
}

/// What has happened to the connection that delivered a task.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ConnectionState {
    /// It is lost by now, so the acknowledgement may not have arrived.
    pub is_lost: bool,
    /// It was lost before the acknowledgement, which has certainly not arrived.
    pub was_lost_before_ack: bool,
    /// RabbitMQ's `consumer_timeout` has ended a connection since the delivery.
    pub has_timed_out: bool,
    /// Its broker may come back without its last seconds, as Redis does.
    pub may_roll_back: bool,
}

/// What happens if the message of an acknowledged task is delivered again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Redelivery {
    /// Why the task must run again then. Without a reason, a second delivery that has waited for this run is only
    /// acknowledged. `Rollback` stops being a reason once Redis shows that it has lost nothing.
    pub rerun_reason: Option<RerunReason>,
    /// Whether the history of acknowledgements gets an entry, so that this worker skips a later delivery. It skips none
    /// once it has seen two equal messages, because one may be another call.
    pub enters_history: bool,
    /// Whether recovery records the task as finished, so that other workers skip it too.
    pub is_recorded_as_finished: bool,
}

/// Decides whether a second run is needless. The fault that lost the acknowledgement may also have spoiled the first
/// run, and a second run repairs that. So any doubt allows it.
pub(crate) fn redelivery(run: FirstRun, mode: AckMode, connection: ConnectionState) -> Redelivery {
    let is_late = mode != AckMode::Early;
    // The timeout destroys no message, and would end every further run in the same way.
    let would_time_out_again = is_late && connection.has_timed_out;
    // A rollback can undo only earlier writes. If the connection is lost already and the task sent nothing, its only
    // write is its result, which follows the fault.
    let may_have_written_before_fault = run.may_have_sent || !connection.is_lost;

    // No redelivery repairs a task from the limit store. `reruns.rs` sends a late one again if it may be spoiled.
    let rerun_reason = if would_time_out_again || run.is_from_store {
        None
    } else if run.may_be_spoiled {
        Some(RerunReason::Outcome)
    } else if run.has_failed {
        Some(RerunReason::Failure)
    } else if connection.may_roll_back && may_have_written_before_fault {
        Some(RerunReason::Rollback)
    } else {
        None
    };
    let may_be_skipped = rerun_reason.is_none() && run.is_recognizable;
    Redelivery {
        rerun_reason,
        // The store recognizes its own messages. The history would take one for a second call.
        enters_history: may_be_skipped && !run.is_from_store,
        is_recorded_as_finished: may_be_skipped && is_late && connection.was_lost_before_ack,
    }
}

#[cfg(test)]
mod tests;
