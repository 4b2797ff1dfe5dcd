//! Settles a message whose body Rust cannot decode. The errbacks and the next steps of a pickle are in that body, so only
//! Python can go on with its workflow.

use std::sync::Arc;

use celeriac_protocol::result::Exception;

use super::tracer::Tracer;
use crate::base::arguments::without_values;
use crate::base::outbox::Write;
use crate::request::{Outcome, Request, RequestInfo};

/// Marks a message that was passed on to Python's workers, so that it is passed on only once.
const PASSED_ON: &str = "celeriac_passed_on";

/// Passes the message on to Python's workers, or else fails its task. The outbox repeats these writes during an outage.
pub(super) async fn settle(tracer: &Arc<Tracer>, request: Box<Request>, reason: String) {
    let (size, ending) = (request.info.body.data.len(), tracer.clone());
    tracer.outbox.finish(size, async move { end(&ending, request, &reason).await }).await;
}

async fn end(tracer: &Tracer, mut request: Box<Request>, reason: &str) {
    let (info, logged) = (request.info.clone(), without_values(reason));
    if let Some(queue) = Box::pin(pass_on(tracer, &info)).await {
        tracing::warn!("Task {} goes to the Python workers of the queue {queue}: {logged}", info.label());
        return request.end(Outcome::Superseded, &tracer.events);
    }
    tracer.counters.invalid.count();
    tracing::error!("Received invalid task message: {}: {logged}", info.label());
    let exception = Exception::new("InvalidTaskError", "celery.exceptions", reason);
    let shown = exception.repr();
    let stores_errors = info.policy.store_errors;
    tracer.fail_unrun(&info.message(), &info.origin, (exception, shown.clone()), stores_errors).await;
    // Saves the message for `celeriac failed`, before it is rejected.
    tracer.unrun.keep_request(&info, &shown, true).await;
    request.end(Outcome::Unreadable, &tracer.events);
}

/// If the task has moved here from a Python app, sends its call to that app's workers. Returns their queue.
async fn pass_on<'a>(tracer: &'a Tracer, info: &RequestInfo) -> Option<&'a str> {
    let queue = tracer.environment.python.queue_for(&info.headers.task)?;
    let mut message = info.message();
    if message.headers.other.insert(PASSED_ON, true).is_some() {
        return None;
    }
    let write = Write::to_queue(queue, "message", &info.headers);
    let sent = tracer.outbox.writes.insist(write, |_| tracer.producer.move_to(queue, message.clone())).await;
    sent.inspect_err(|error| tracing::error!("Cannot send {} to {queue}: {error}", info.label())).ok()?;
    Some(queue)
}
