use amqprs::Close;
use amqprs::callbacks::ConnectionCallback;
use amqprs::connection::Connection as Client;
use async_trait::async_trait;
use celeriac_broker::Error;

use crate::close_reason::CloseReason;

/// Stores the broker's reason for closing a connection.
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
