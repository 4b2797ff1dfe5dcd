//! Passes on what the broker reports about a channel that does not publish.

use amqprs::callbacks::ChannelCallback;
use amqprs::channel::Channel;
use amqprs::{Ack, BasicProperties, Cancel, CloseChannel, Nack, Return};
use async_trait::async_trait;
use celeriac_broker::Error;

use crate::close_reason::{CloseReason, closed_channel};

/// What the broker has ended.
pub(crate) enum Ended {
    Channel(Error),
    Consumer { tag: String },
}

/// Stores the broker's reason for closing a channel, and reports each end to a function.
pub(crate) struct ChannelWatch<F> {
    pub reason: CloseReason,
    pub report: F,
}

#[async_trait]
impl<F: Fn(Ended) + Send> ChannelCallback for ChannelWatch<F> {
    async fn close(&mut self, _: &Channel, close: CloseChannel) -> Result<(), amqprs::error::Error> {
        // To a consumer every reason is a loss. An acknowledgement that took too long, for example, is a
        // 406 too.
        (self.report)(Ended::Channel(Error::Lost(close.reply_text().clone())));
        self.reason.set(closed_channel(close));
        Ok(())
    }

    async fn cancel(&mut self, _: &Channel, cancel: Cancel) -> Result<(), amqprs::error::Error> {
        (self.report)(Ended::Consumer { tag: cancel.consumer_tag().clone() });
        // After Ok, the client library would forget the consumer, and drop what the broker still delivers to
        // it.
        Err(amqprs::error::Error::ChannelUseError("the consumer stays until we cancel it".to_owned()))
    }

    async fn flow(&mut self, _: &Channel, active: bool) -> Result<bool, amqprs::error::Error> {
        Ok(active)
    }

    async fn publish_ack(&mut self, _: &Channel, _: Ack) {}

    async fn publish_nack(&mut self, _: &Channel, _: Nack) {}

    async fn publish_return(&mut self, _: &Channel, _: Return, _: BasicProperties, _: Vec<u8>) {}
}
