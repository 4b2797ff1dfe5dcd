//! Settles requests: acknowledges or rejects their messages, counts them and sends their events
//! (`celery/worker/request.py`).

use celeriac_protocol::{Map, Value};
use celeriac_worker::{ExecutorContext, Request, RequestInfo, TaskState};

use crate::host::{Action, Answer, AnswerState};

/// A request has started: sends its event, and acknowledges it unless it is acknowledged late. `at_once` sends the
/// acknowledgement without waiting for others.
pub fn start(parts: &ExecutorContext, request: &mut Request, pid: u32, at_once: bool) {
    let info = request.info.clone();
    if !info.policy.acks_late {
        if at_once { request.ack_now() } else { request.ack() }
    }
    info.progress.start(celeriac_worker::wall::now(), pid);
    info.task.count_run();
    info.count(TaskState::Started, &parts.counters);
    parts.events.task("task-started", &info, |_| {});
    tracing::debug!("Task accepted: {} pid:{pid}", info.label());
}

/// Settles a request by its child's answer. The tracer in the child has stored and logged the result.
pub fn answered(parts: &ExecutorContext, request: &mut Request, answer: Answer, findings: Map) {
    let info = request.info.clone();
    let policy = &info.policy;
    info.record_runtime(answer.runtime);
    match answer.state {
        AnswerState::Ok => {
            info.count(TaskState::Succeeded, &parts.counters);
            if policy.acks_late {
                request.ack();
            }
            parts.events.task("task-succeeded", &info, |fields| {
                fields.insert("result", answer.text);
                fields.insert("runtime", answer.runtime);
                add_findings(fields, findings);
            });
        }
        AnswerState::Retry => {
            info.count(TaskState::Retried, &parts.counters);
            if policy.acks_late {
                request.ack();
            }
            raised(parts, &info, "task-retried", answer, findings);
        }
        AnswerState::Failure => {
            info.count(TaskState::Failed, &parts.counters);
            match (policy.acks_late, policy.acks_on_failure_or_timeout) {
                (true, true) => request.ack(),
                (true, false) => reject(parts, request, false),
                (false, _) => {}
            }
            raised(parts, &info, "task-failed", answer, findings);
        }
        AnswerState::Reject { .. } if policy.is_ack_postponed => {
            info.count(TaskState::Rejected, &parts.counters);
            request.ack();
        }
        AnswerState::Ignore => {
            info.count(TaskState::Rejected, &parts.counters);
            request.ack();
        }
        AnswerState::Reject { requeue } => {
            info.count(TaskState::Rejected, &parts.counters);
            reject(parts, request, requeue);
        }
        // The main process stores these first, see `unfinished.rs`.
        AnswerState::Internal | AnswerState::Exit | AnswerState::Refused => {}
    }
}

/// Carries out what the main process has decided.
pub fn act(parts: &ExecutorContext, request: &mut Request, actions: Vec<Action>) {
    for action in actions {
        match action {
            Action::Event { kind, fields } => parts.events.send(kind, fields),
            Action::Ack => request.ack(),
            Action::Reject { requeue } => {
                request.refuse(requeue);
            }
        }
    }
}

/// Rejects a request, and sends an event unless it is settled already.
pub fn reject(parts: &ExecutorContext, request: &mut Request, requeue: bool) {
    if request.refuse(requeue) {
        let info = request.info.clone();
        parts.events.task("task-rejected", &info, |fields| drop(fields.insert("requeue", requeue)));
    }
}

/// Rejects a request that Python cannot be given. Its message goes to the dead-letter exchange, if there is one.
pub fn invalid(parts: &ExecutorContext, request: &mut Request, error: &dyn std::error::Error) {
    note_invalid(parts, &request.info, error);
    reject(parts, request, false);
}

/// Counts and logs such a request.
pub fn note_invalid(parts: &ExecutorContext, info: &RequestInfo, error: &dyn std::error::Error) {
    parts.counters.invalid.count();
    tracing::error!("Received invalid task message: {}: {error}", info.label());
}

fn raised(parts: &ExecutorContext, info: &RequestInfo, kind: &'static str, answer: Answer, findings: Map) {
    parts.events.task(kind, info, |fields| {
        fields.insert("exception", answer.text);
        fields.insert("traceback", Value::from(answer.traceback));
        add_findings(fields, findings);
    });
}

/// Python sets each field as an attribute of its task object, so those of celeriac are in one dict.
pub fn add_findings(fields: &mut Map, findings: Map) {
    if !findings.is_empty() {
        fields.insert("celeriac", findings);
    }
}
