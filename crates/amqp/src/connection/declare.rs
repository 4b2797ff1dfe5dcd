//! Declares exchanges, queues and bindings.
//!
//! The broker refuses to declare a queue that exists with other arguments. Two refusals are no errors here:
//! - A classic queue is wanted, but a quorum queue exists, or the other way round. The queue is used as it is.
//! - A queue with priorities names no type. It is declared again with the type `classic`.

use celeriac_broker::{Error, Queue, QueueKind, QueueLoad, Topology};

use super::operation_channel::OperationChannel;
use crate::declared_queues::DeclaredQueues;
use crate::link::Link;

/// Declares a topology, and records its queues in `declared`. A refusal closes the channel, so a new one follows it.
pub(super) async fn declare(
    link: &Link,
    declared: &DeclaredQueues,
    topology: &Topology,
) -> Result<(), Error> {
    let mut channel = OperationChannel::take(link).await?;
    for exchange in topology.exchanges.iter().filter(|exchange| !exchange.name.is_empty()) {
        channel.declare_exchange(exchange).await?;
    }
    for queue in &topology.queues {
        match channel.declare_queue(queue).await {
            Err(Error::Precondition(reason))
                if queue.kind == QueueKind::Classic && differs_in_type(&reason) =>
            {
                tracing::debug!("the queue {} is used as it is: {reason}", queue.name);
                channel = OperationChannel::take(link).await?;
                // This passive declaration checks that the queue exists.
                channel.count(&queue.name).await?;
            }
            Err(refusal @ Error::Precondition(_)) if has_priorities_without_type(queue) => {
                channel = OperationChannel::take(link).await?;
                let declared = channel.declare_queue(&as_classic(queue)).await;
                declared.map_err(|error| if error.is_recoverable() { error } else { refusal })?;
            }
            declared => declared?,
        }
        declared.add(queue);
    }
    for binding in topology.bindings.iter().filter(|binding| !binding.exchange.is_empty()) {
        channel.bind(binding).await?;
    }
    channel.keep();
    Ok(())
}

/// Declares a queue and returns its counts, which the answer contains. After a refusal, `declare` tries its remedies.
pub(super) async fn declare_and_count(
    link: &Link,
    declared: &DeclaredQueues,
    queue: Queue,
) -> Result<QueueLoad, Error> {
    match OperationChannel::with(link.clone(), async |channel| channel.declare_and_count(&queue).await).await
    {
        Err(Error::Precondition(_)) => {
            let name = queue.name.clone();
            declare(link, declared, &Topology { queues: vec![queue], ..Topology::default() }).await?;
            OperationChannel::with(link.clone(), async |channel| channel.count(&name).await).await
        }
        load => load.inspect(|_| declared.add(&queue)),
    }
}

/// Whether a queue has priorities but no `x-queue-type`, as kombu declares it. It may need the type `classic`: quorum
/// queues refuse priorities where they are the default, and LavinMQ insists on the type with which earlier releases
/// have created the queue.
fn has_priorities_without_type(queue: &Queue) -> bool {
    queue.kind == QueueKind::Classic
        && queue.max_priority.is_some()
        && queue.arguments.get("x-queue-type").is_none()
}

fn as_classic(queue: &Queue) -> Queue {
    let mut queue = queue.clone();
    queue.arguments.insert("x-queue-type", "classic");
    queue
}

/// Whether a queue that is declared without a type is a classic one. AMQP tells the type of a queue only by refusing a
/// declaration with another one.
pub(super) async fn is_classic(link: &Link, queue: Queue) -> Result<bool, Error> {
    // Only classic queues can be transient, auto-delete or exclusive.
    if !queue.durable || queue.auto_delete || queue.exclusive {
        return Ok(true);
    }
    let declaring = OperationChannel::with(link.clone(), async |channel| {
        // The first declaration creates a missing queue with the default type.
        channel.declare_queue(&queue).await?;
        channel.declare_queue(&as_classic(&queue)).await
    });
    match declaring.await {
        // The priorities were refused, so `declare` creates this queue as a classic one.
        Err(Error::Precondition(reason))
            if has_priorities_without_type(&queue) && !differs_in_type(&reason) =>
        {
            Ok(true)
        }
        Err(Error::Precondition(reason)) => {
            // The refusal names the present type. A queue that was created without any is classic.
            Ok(["'classic'", "none"].iter().any(|kind| current_value(&reason).contains(kind)))
        }
        declared => declared.map(|()| true),
    }
}

/// The part of a refusal that names the queue's present value of the argument.
fn current_value(reason: &str) -> &str {
    reason.rsplit_once("but current is ").map_or("", |(_, current)| current)
}

/// Whether a queue is refused only because one side expects a quorum queue and the other a classic one. A queue that is
/// declared without a type has the default type of its virtual host, which may have changed since.
fn differs_in_type(reason: &str) -> bool {
    reason.starts_with("PRECONDITION_FAILED - inequivalent arg 'x-queue-type' for queue ")
        && !current_value(reason).contains("'stream'")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_queue_of_another_type_is_told_from_one_with_other_arguments() {
        let reason = |argument: &str, current: &str| {
            format!(
                "PRECONDITION_FAILED - inequivalent arg '{argument}' for queue 'q' in vhost '/': received none but \
                 current is the value '{current}' of type 'longstr'"
            )
        };
        assert!(differs_in_type(&reason("x-queue-type", "quorum")));
        assert!(differs_in_type(&reason("x-queue-type", "classic")));
        assert!(!differs_in_type(&reason("x-queue-type", "stream")));
        assert!(!differs_in_type(&reason("x-max-priority", "5")));
    }
}
