//! Turns what Python says about a task into its start or its [`Outcome`].

use celeriac_protocol::{Map, Value};
use celeriac_worker::{ExecutorContext, Outcome, Request, RequestInfo, Settlement, TaskState};

use crate::host::{Action, Answer, AnswerState};

/// A request has started: sends its event, and acknowledges it unless it is acknowledged late. `at_once` sends the
/// acknowledgement without waiting for others.
pub(crate) fn start(parts: &ExecutorContext, request: &mut Request, pid: u32, at_once: bool) {
    request.ack_early(at_once);
    request.count_start(pid, &parts.counters);
    parts.events.task("task-started", &request.info, |_| {});
    tracing::debug!("Task accepted: {} pid:{pid}", request.info.label());
}

/// Settles a request by its child's answer, and sends the event of its end with the pool's `findings`, such as the
/// growth of memory. The tracer in the child has stored and logged the result.
pub(crate) fn answered(parts: &ExecutorContext, request: &mut Request, answer: Answer, findings: Map) {
    request.info.record_runtime(answer.runtime);
    let (outcome, counted_as) = match answer.state {
        AnswerState::Ok => (Outcome::Succeeded, TaskState::Succeeded),
        AnswerState::Retry => (Outcome::Retried, TaskState::Retried),
        AnswerState::Failure => (Outcome::Failed, TaskState::Failed),
        AnswerState::Ignore => (Outcome::Ignored, TaskState::Rejected),
        AnswerState::Reject { requeue } => (Outcome::Rejected { requeue }, TaskState::Rejected),
        // The main process stores these first, see `unfinished.rs`.
        AnswerState::Internal | AnswerState::Exit | AnswerState::Refused => return,
    };
    request.info.count(counted_as, &parts.counters);
    request.end(outcome, &parts.events);
    request.report(outcome, &parts.events, |fields| {
        if outcome == Outcome::Succeeded {
            fields.insert("result", answer.text);
            fields.insert("runtime", answer.runtime);
        } else {
            fields.insert("exception", answer.text);
            fields.insert("traceback", Value::from(answer.traceback));
        }
        add_findings(fields, findings);
    });
}

/// Carries out what the main process has decided.
pub(crate) fn act(parts: &ExecutorContext, request: &mut Request, actions: Vec<Action>) {
    for action in actions {
        match action {
            Action::Event { kind, fields } => parts.events.send(kind, fields),
            Action::Ack => request.end(Outcome::DecidedByCelery(Settlement::Ack), &parts.events),
            Action::Reject { requeue } => {
                request.end(Outcome::DecidedByCelery(Settlement::refusal(requeue)), &parts.events);
            }
        }
    }
}

/// Counts and logs a request that Python cannot be given.
pub(crate) fn note_invalid(parts: &ExecutorContext, info: &RequestInfo, error: &dyn std::fmt::Display) {
    parts.counters.invalid.count();
    tracing::error!("Received invalid task message: {}: {error}", info.label());
}

/// Adds what the pool has measured to an event. Celery's monitors set each field of an event as an attribute of their
/// task object, so celeriac's fields are in one dict.
pub(crate) fn add_findings(fields: &mut Map, findings: Map) {
    if !findings.is_empty() {
        fields.insert("celeriac", findings);
    }
}
