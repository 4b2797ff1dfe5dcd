use amqprs::callbacks::{ChannelCallback, ConnectionCallback};
use amqprs::channel::Channel;
use amqprs::connection::Connection as Client;
use amqprs::{Ack, BasicProperties, Cancel, Close, CloseChannel, Nack, Return};
use async_trait::async_trait;
use celeriac_broker::Error;

use crate::close_reason::{CloseReason, closed_channel};

/// Stores the broker's reason for closing a connection or a channel.
pub(super) struct Callbacks(pub CloseReason);

#[async_trait]
impl ConnectionCallback for Callbacks {
    async fn close(&mut self, _: &Client, close: Close) -> Result<(), amqprs::error::Error> {
        self.0.set(Error::Lost(close.reply_text().clone()));
        Ok(())
    }

    async fn blocked(&mut self, _: &Client, reason: String) {
        tracing::warn!("the broker blocks publishing: {reason}");
    }

    async fn unblocked(&mut self, _: &Client) {
        tracing::info!("the broker accepts messages again");
    }

    async fn secret_updated(&mut self, _: &Client) {}
}

#[async_trait]
impl ChannelCallback for Callbacks {
    async fn close(&mut self, _: &Channel, close: CloseChannel) -> Result<(), amqprs::error::Error> {
        self.0.set(closed_channel(close));
        Ok(())
    }

    async fn cancel(&mut self, _: &Channel, _: Cancel) -> Result<(), amqprs::error::Error> {
        Ok(())
    }

    async fn flow(&mut self, _: &Channel, active: bool) -> Result<bool, amqprs::error::Error> {
        Ok(active)
    }

    async fn publish_ack(&mut self, _: &Channel, _: Ack) {}

    async fn publish_nack(&mut self, _: &Channel, _: Nack) {}

    async fn publish_return(&mut self, _: &Channel, _: Return, _: BasicProperties, _: Vec<u8>) {}
}
