//! Settles a message whose body Rust cannot decode, such as a pickle. Its errbacks and its next steps are in that body, so
//! only Python can go on with its workflow.

use celeriac_protocol::TaskMeta;
use celeriac_protocol::result::Exception;
use celeriac_results::Report;

use super::tracer::Tracer;
use crate::publish::retry_until_sent;
use crate::request::{Request, RequestInfo};

/// Marks a message that was passed on, so that it does not go round.
const PASSED_ON: &str = "celeriac_passed_on";

pub(super) async fn settle(tracer: &Tracer, mut request: Box<Request>, reason: &str) {
    let info = request.info.clone();
    if let Some(queue) = Box::pin(pass_on(tracer, &info)).await {
        tracing::warn!("Task {} goes to the Python workers of the queue {queue}: {reason}", info.label());
        return request.ack();
    }
    tracer.counters.invalid.count();
    tracing::error!("Received invalid task message: {}: {reason}", info.label());
    if info.policy.store_errors {
        let exception = Exception::new("InvalidTaskError", "celery.exceptions", reason);
        let meta = TaskMeta::failure(&info.headers.id, exception, None);
        tracer.store(meta, Report::new(&info.headers, &info.reply_to(), true)).await;
    }
    request.refuse(false);
}

/// Sends the call of a moved task to its twin. Returns the queue.
async fn pass_on<'a>(tracer: &'a Tracer, info: &RequestInfo) -> Option<&'a str> {
    let queue = tracer.environment.python.queue_for(&info.headers.task)?;
    let mut message = info.message();
    if message.headers.other.insert(PASSED_ON, true).is_some() {
        return None;
    }
    let sent = retry_until_sent(|| tracer.producer.move_to(queue, message.clone())).await;
    sent.inspect_err(|error| tracing::error!("Cannot send {} to {queue}: {error}", info.label()))
        .ok()
        .map(|()| queue)
}
