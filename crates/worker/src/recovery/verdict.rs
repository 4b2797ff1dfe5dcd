//! Fails a task whose worker has died, as if only its process had.

use celeriac_broker::Envelope;
use celeriac_protocol::{TaskMessage, repr};

use super::entry::Early;
use crate::failed::Failed;
use crate::request::{Origin, label};
use crate::worker::consumer::Consumer;

/// Fails the task of a record. Returns false if that has to be tried again.
pub(super) async fn fail_recorded(consumer: &Consumer, hostname: &str, task: Early) -> bool {
    let read =
        Envelope::decode(task.envelope.into()).map_err(|error| error.to_string()).and_then(|envelope| {
            let Envelope { message, exchange, routing_key, .. } = envelope;
            let origin = Origin { exchange, routing_key, queue: task.queue.into(), redelivered: false };
            let message = TaskMessage::decode(message, &consumer.settings.accept);
            Ok((message.map_err(|error| error.to_string())?, origin))
        });
    let (message, origin) = match read {
        Ok(read) => read,
        Err(error) => {
            tracing::error!("Cannot read a task that {hostname} has left behind: {error}");
            return true;
        }
    };
    let reason = format!("Worker exited prematurely: {hostname} is gone.");
    fail_lost(consumer, message, &origin, &reason, task.is_whole.then_some(hostname)).await
}

/// Stores and reports the failure, unless the task has a final state. With `kept_for`, the name of its worker, the message
/// is kept for a retry. Returns false if the result store is unavailable.
pub(crate) async fn fail_lost(
    consumer: &Consumer,
    message: TaskMessage,
    origin: &Origin,
    reason: &str,
    kept_for: Option<&str>,
) -> bool {
    let label = label(&message.headers);
    match consumer.pool.backend.lost(&message, origin, reason).await {
        Ok(false) => tracing::info!("Task {label} had ended before its worker did"),
        Ok(true) => {
            tracing::error!("Task {label} is lost: {reason}");
            if let Some((keeper, worker)) = consumer.producer.keeper.as_ref().zip(kept_for) {
                let exception = &format!("WorkerLostError({})", repr::value(&reason.into()));
                keeper.keep(message, Failed { queue: &origin.queue, worker, exception, traceback: "" }).await;
            }
        }
        Err(error) => {
            tracing::error!("Cannot store yet that the task {label} is lost: {error}");
            return false;
        }
    }
    true
}
