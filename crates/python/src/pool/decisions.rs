//! Reads and carries out the [`Action`]s with which Celery's own request has ended a task in the main process.

use celeriac_protocol::Value;
use celeriac_worker::{ExecutorContext, Outcome, Request, RequestInfo};

use super::settle;
use super::unfinished::Unfinished;
use crate::host::Action;

/// Carries out what Celery's request has decided, unless this worker has a rule of its own. Only the first settlement counts.
pub(super) fn act(
    parts: &ExecutorContext,
    request: &mut Request,
    why: &Unfinished,
    is_started: bool,
    mut actions: Vec<Action>,
) {
    match why {
        _ if why.is_invalid() => request.end(Outcome::Unreadable, &parts.events),
        // Celery believes that a started early task is acknowledged, so it sends no settlement for the postponed one.
        _ if is_started && request.info.policy.is_ack_postponed => {
            request.end(Outcome::Failed, &parts.events)
        }
        // Its arguments do not fit the keys of its limits, and would not at a redelivery either.
        Unfinished::Unfit(_) => actions.retain(|action| *action != Action::Reject { requeue: true }),
        _ => {}
    }
    settle::act(parts, request, actions);
    if let Unfinished::Unfit(_) = why {
        request.end(Outcome::Unfit, &parts.events);
    }
}

/// The exception and the traceback of a task that has failed and does not run again.
pub(super) fn final_failure<'a>(
    info: &RequestInfo,
    why: &Unfinished,
    actions: &'a [Action],
) -> Option<(&'a str, &'a str)> {
    let by_event = actions.iter().find_map(|action| match action {
        Action::Event { kind, fields } if kind == "task-failed" => {
            let text = |name| fields.get(name).and_then(Value::as_str).unwrap_or_default();
            Some((text("exception"), text("traceback")))
        }
        _ => None,
    });
    // A task with `send_events=False` has no event, so its failure is inferred from the cause. That holds only if the
    // message is settled: it was acknowledged early, or an action settles it now.
    let is_settled =
        !info.policy.acks_late || actions.iter().any(|action| !matches!(action, Action::Event { .. }));
    let by_cause = match why {
        Unfinished::Lost(_) if is_settled => Some(("WorkerLostError()", "")),
        Unfinished::TimedOut(_) if is_settled => Some(("TimeLimitExceeded()", "")),
        _ => None,
    };
    by_event.or(by_cause).filter(|_| !actions.contains(&Action::Reject { requeue: true }))
}
