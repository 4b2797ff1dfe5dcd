//! A request of remote control that a worker sends to other workers.

use std::time::Duration;

use celeriac_broker::{Error, Published};
use celeriac_protocol::control::{self, ReplyTo, Request};
use uuid::Uuid;

use crate::broker::connection::Mailbox;
use crate::broker::topology::encode;
use crate::shared::Consumer;

/// The address and the ticket of the answers.
pub(crate) struct Question {
    /// The routing key of the queue for the answers (kombu's `oid`).
    oid: String,
    pub(crate) ticket: String,
}

impl Question {
    pub(crate) fn new() -> Self {
        Question { oid: Uuid::new_v4().to_string(), ticket: Uuid::new_v4().to_string() }
    }

    /// Opens the queue for the answers.
    pub(crate) async fn listen(&self, consumer: &Consumer) -> Result<Mailbox, Error> {
        let reply_box = consumer.settings.control.reply_box(&self.oid);
        consumer.control_broker().listen(&reply_box).await
    }

    /// Sends a request that expires after `timeout`.
    pub(crate) async fn send(
        &self,
        consumer: &Consumer,
        request: Request,
        timeout: Duration,
    ) -> Result<Published, Error> {
        let settings = &consumer.settings.control;
        let publisher = consumer.producer.control_publisher();
        let address = settings.address(&**publisher.transport(), &request.method);
        let reply_to =
            ReplyTo { exchange: control::reply_exchange(&settings.namespace), routing_key: self.oid.clone() };
        let request = Request { ticket: Some(self.ticket.clone()), reply_to: Some(reply_to), ..request };
        let message =
            settings.request(request, timeout).map_err(|error| Error::NotAccepted(error.to_string()))?;
        let message = encode(consumer.codec.as_deref(), message, &settings.accept, false)
            .await
            .map_err(Error::NotAccepted)?;
        let exchange = settings.requests();
        publisher.publish_to(&exchange, &address, message).await
    }
}
