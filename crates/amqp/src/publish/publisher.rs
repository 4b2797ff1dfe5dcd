//! A channel that publishes with confirms.

use std::sync::{Arc, Mutex};

use amqprs::callbacks::ChannelCallback;
use amqprs::channel::{BasicPublishArguments, Channel, ConfirmSelectArguments};
use amqprs::{Ack, BasicProperties, Cancel, CloseChannel, Nack, Return};
use async_trait::async_trait;
use celeriac_broker::{Address, Error, Published};
use celeriac_protocol::Message;
use tokio::sync::oneshot;

use super::unconfirmed::{Outcome, Unconfirmed, UnconfirmedMessage};
use crate::close_reason::closed_channel;
use crate::convert;
use crate::io::{self, OnIo};
use crate::link::{GRACE, Link, PATIENCE};
use crate::lock::lock;

/// A channel in confirm mode.
pub(super) struct Publisher {
    channel: OnIo<Channel>,
    link: Link,
    unconfirmed: Arc<Mutex<Unconfirmed>>,
    /// Held while a message gets its number and is sent, so that messages are sent in the order of their
    /// numbers. Whoever else holds it keeps messages from being sent.
    pub order: Arc<tokio::sync::Mutex<()>>,
}

impl Publisher {
    /// Opens a channel.
    pub async fn open(link: Link) -> Result<Self, Error> {
        io::run(async move {
            let (unconfirmed, order) = (Arc::default(), Arc::default());
            let confirms = Confirms { unconfirmed: Arc::clone(&unconfirmed), order: Arc::clone(&order) };
            let channel = link.open_channel(confirms).await?;
            link.ask("confirm.select", channel.confirm_select(ConfirmSelectArguments::new(false))).await?;
            link.will_publish();
            Ok(Publisher { channel: OnIo::new(channel), link, unconfirmed, order })
        })
        .await
    }

    /// Whether further messages should use this channel. The broker closes it when it refuses a message, for example
    /// because the exchange does not exist.
    pub fn is_usable(&self) -> bool {
        let unconfirmed = lock(&self.unconfirmed);
        unconfirmed.closed.is_none() && !unconfirmed.has_given_up && self.channel.is_open()
    }

    /// The sequence number of the last message.
    pub fn last_number(&self) -> u64 {
        lock(&self.unconfirmed).last
    }

    /// Whether a message up to this number is unconfirmed.
    pub fn waits_through(&self, number: u64) -> bool {
        lock(&self.unconfirmed).oldest().is_some_and(|oldest| oldest <= number)
    }

    /// Fails the unconfirmed messages up to this number. Later ones may still be confirmed.
    pub fn give_up_through(&self, number: u64) {
        let reason = format!("the broker has not confirmed a message for {:?}", GRACE + PATIENCE);
        tracing::warn!("Publishing on a new channel: {reason}");
        let mut unconfirmed = lock(&self.unconfirmed);
        unconfirmed.has_given_up = true;
        unconfirmed.complete(number, true, || Err(Error::Lost(reason.clone()).into()));
    }

    /// Fails all unconfirmed messages, and those of the future.
    pub fn fail(&self, error: Error) {
        lock(&self.unconfirmed).close(error);
    }

    /// Publishes a message and waits for its confirm.
    pub async fn publish(&self, address: &Address, message: &Message) -> Outcome {
        convert::check_short_string("the exchange's name", &address.exchange)?;
        convert::check_short_string("the routing key", &address.routing_key)?;
        let properties = convert::properties(&message.headers, &message.properties)?;
        let mut arguments = BasicPublishArguments::new(&address.exchange, &address.routing_key);
        arguments.mandatory(address.mandatory);
        let mandatory = address.mandatory.then(|| (address.routing_key.clone(), message.body.clone()));
        let (sender, receiver) = oneshot::channel();
        {
            let _order = self.order.lock().await;
            let (exchange, size) = (address.exchange.clone(), message.body.len());
            let waiting = UnconfirmedMessage { exchange, size, sender, mandatory, is_returned: false };
            let number = lock(&self.unconfirmed).add(waiting)?;
            let unsent = CloseIfUnsent(Some(&self.unconfirmed));
            let sending = self.channel.basic_publish(properties, message.body.to_vec(), arguments);
            let sent = tokio::select! {
                biased;
                sent = sending => sent.map_err(|error| self.link.reason.or(error)),
                // The client library goes on waiting for a socket that is full.
                error = self.link.ended() => Err(error),
            };
            if let Err(error) = sent {
                let mut unconfirmed = lock(&self.unconfirmed);
                unconfirmed.remove(number);
                return Err(unconfirmed.closed.clone().unwrap_or_else(|| error.into()));
            }
            unsent.sent();
        }
        receiver.await.unwrap_or_else(|_| Err(Error::Lost("the channel was closed".to_owned()).into()))
    }
}

/// Fails the channel if the caller drops a call between the number of the message and its frame: the numbers
/// of all later messages would be wrong.
struct CloseIfUnsent<'a>(Option<&'a Mutex<Unconfirmed>>);

impl CloseIfUnsent<'_> {
    fn sent(mut self) {
        self.0 = None;
    }
}

impl Drop for CloseIfUnsent<'_> {
    fn drop(&mut self) {
        if let Some(unconfirmed) = self.0 {
            lock(unconfirmed).close(Error::Lost(
                "publishing was cancelled after a part of the message was sent".to_owned(),
            ));
        }
    }
}

/// Receives the confirms of a channel.
struct Confirms {
    unconfirmed: Arc<Mutex<Unconfirmed>>,
    order: Arc<tokio::sync::Mutex<()>>,
}

#[async_trait]
impl ChannelCallback for Confirms {
    async fn close(&mut self, _: &Channel, close: CloseChannel) -> Result<(), amqprs::error::Error> {
        lock(&self.unconfirmed).close(closed_channel(close));
        // When this function returns, the library confirms that the channel is closed. A later frame would
        // end the whole connection, so this waits for a message that is being sent.
        drop(self.order.lock().await);
        Ok(())
    }

    async fn cancel(&mut self, _: &Channel, _: Cancel) -> Result<(), amqprs::error::Error> {
        Ok(())
    }

    async fn flow(&mut self, _: &Channel, active: bool) -> Result<bool, amqprs::error::Error> {
        Ok(active)
    }

    async fn publish_ack(&mut self, _: &Channel, ack: Ack) {
        lock(&self.unconfirmed).complete(ack.delivery_tag(), ack.mutiple(), || Ok(Published::Accepted));
    }

    async fn publish_nack(&mut self, _: &Channel, nack: Nack) {
        let refused = || Err(Error::NotAccepted("the queue refused it".to_owned()).into());
        lock(&self.unconfirmed).complete(nack.delivery_tag(), nack.multiple(), refused);
    }

    async fn publish_return(&mut self, _: &Channel, returned: Return, _: BasicProperties, body: Vec<u8>) {
        lock(&self.unconfirmed).returned(returned.exchange(), returned.routing_key(), &body);
    }
}

#[cfg(test)]
mod tests {
    use super::super::unconfirmed::PublishError;
    use super::*;

    #[tokio::test]
    async fn a_message_that_is_never_sent_closes_the_channel() {
        let unconfirmed = Mutex::new(Unconfirmed::default());
        let (sender, receiver) = oneshot::channel();
        let message = UnconfirmedMessage {
            exchange: String::new(),
            size: 0,
            sender,
            mandatory: None,
            is_returned: false,
        };
        lock(&unconfirmed).add(message).unwrap();
        CloseIfUnsent(Some(&unconfirmed)).sent();
        assert_eq!(lock(&unconfirmed).closed, None);
        drop(CloseIfUnsent(Some(&unconfirmed)));
        assert!(matches!(receiver.await, Ok(Err(PublishError::Final(Error::Lost(_))))));
        assert!(matches!(lock(&unconfirmed).closed, Some(PublishError::Final(Error::Lost(_)))));
    }
}
