//! Saves the messages that a worker rejects without running them, for `celeriac failed`. Nothing else remains of their
//! work, so they are saved also without `celeriac_keep_failed`.

use std::sync::Arc;

use celeriac_protocol::TaskMessage;
use celeriac_protocol::codec::Accept;

use crate::base::outbox::Outbox;
use crate::failed::{Failed, Keeper};
use crate::publish::Producer;
use crate::request::{Origin, RequestInfo, is_original};

/// What happens to a message that cannot run here.
pub struct Unrun {
    pub(crate) producer: Arc<Producer>,
    pub(crate) keeper: Option<Arc<Keeper>>,
    pub(crate) outbox: Arc<Outbox>,
    pub(crate) hostname: String,
    pub(crate) accept: Accept,
    /// Whether such a message is saved and its errbacks are called. It is false with `CELERIAC_DELIVERY=celery`, since
    /// Celery does neither, and on a broker that delivers a rejected message again.
    pub is_final: bool,
}

impl Unrun {
    /// Saves the message of a request. Call it before the settlement. `may_reject` says that the settlement may be a
    /// reject.
    pub async fn keep_request(&self, info: &RequestInfo, exception: &str, may_reject: bool) {
        self.keep(info.message(), &info.origin, exception, may_reject && !info.is_settled()).await;
    }

    /// Saves a message, unless the broker dead-letters it. There is one attempt, because the message holds up others
    /// meanwhile. With `celeriac_keep_failed`, it is always saved, and the write waits for a broker that is full.
    pub(crate) async fn keep(
        &self,
        message: TaskMessage,
        origin: &Origin,
        exception: &str,
        is_rejected: bool,
    ) {
        let Some(keeper) = &self.keeper else { return };
        // A message without an earlier delivery, retry or handover has no checkpoints. For others, that is unknown.
        let had_checkpoints = (!origin.redelivered && is_original(&message.headers)).then_some(false);
        let failed = Failed {
            lacks_outcome: true,
            is_refused: !self.accept.allows(&message.body.content_type),
            ..Failed::new(&origin.queue, &self.hostname, exception, had_checkpoints)
        };
        let is_dead_lettered = || is_rejected && self.has_dead_letters(&origin.queue);
        if keeper.keeps_failed {
            keeper.keep_with_retries(&self.outbox, message, failed).await;
        } else if self.is_final && keeper.may_keep() && !is_dead_lettered() {
            keeper.keep(message, failed).await;
        }
    }

    /// Whether the queue declares a dead-letter exchange. One that a policy of RabbitMQ sets is invisible here.
    fn has_dead_letters(&self, queue: &str) -> bool {
        self.producer.publisher().transport().capabilities().dead_letters
            && self.producer.settings().queues.queue(Some(queue)).has_dead_letters()
    }
}
