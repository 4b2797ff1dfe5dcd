//! Keeps the messages that a worker rejects without running them. Nothing else remains of their work, so this does not depend on
//! `celeriac_keep_failed`.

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
    /// Whether it is kept, and its workflow ends. Celery does neither, and some brokers deliver a rejected message again.
    pub is_final: bool,
}

impl Unrun {
    /// Keeps the message of a request. Call it before the settlement. `may_reject` says that this may reject the message.
    pub async fn keep_request(&self, info: &RequestInfo, exception: &str, may_reject: bool) {
        self.keep(info.message(), &info.origin, exception, may_reject && !info.is_settled()).await;
    }

    /// Only `celeriac_keep_failed` waits for a broker that is full, because the message holds up others meanwhile.
    pub(crate) async fn keep(
        &self,
        message: TaskMessage,
        origin: &Origin,
        exception: &str,
        is_rejected: bool,
    ) {
        let Some(keeper) = &self.keeper else { return };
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

    /// It does not see a dead-letter exchange that a policy of RabbitMQ sets, so those messages are kept as well.
    fn has_dead_letters(&self, queue: &str) -> bool {
        self.producer.publisher().transport().capabilities().dead_letters
            && self.producer.settings().queues.queue(Some(queue)).has_dead_letters()
    }
}
