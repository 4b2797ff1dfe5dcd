//! A channel that publishes with confirms.

use std::sync::{Arc, Mutex};

use celeriac_broker::lock::lock;
use celeriac_broker::{Address, Error, Published};
use celeriac_protocol::Message;
use tokio::sync::{Notify, oneshot};

use super::unconfirmed::{Outcome, Unconfirmed, UnconfirmedMessage};
use crate::client::{Channel, Notice};
use crate::io;
use crate::link::{GRACE, Link, REQUEST_TIMEOUT};
use crate::wire::method;

pub(super) struct Publisher {
    channel: Channel,
    unconfirmed: Arc<Mutex<Unconfirmed>>,
    /// Held while a message gets its sequence number and is sent, so that messages leave in the order of their numbers.
    /// `stall_watch`, the task that looks for late confirms, also takes it to hold new messages back.
    pub order: Arc<tokio::sync::Mutex<()>>,
}

impl Publisher {
    pub(super) async fn open(link: Link) -> Result<Self, Error> {
        io::run(async move {
            let unconfirmed = Arc::<Mutex<Unconfirmed>>::default();
            let shared = unconfirmed.clone();
            let channel = link.open_channel(move |notice| note(&mut lock(&shared), notice)).await?;
            link.ask("confirm.select", channel.call(method::select_confirms())).await?;
            Ok(Publisher { channel, unconfirmed, order: Arc::default() })
        })
        .await
    }

    /// Whether further messages should use this channel. The broker closes it when it refuses a message, for example
    /// because the exchange does not exist.
    pub(super) fn is_usable(&self) -> bool {
        let unconfirmed = lock(&self.unconfirmed);
        unconfirmed.closed.is_none() && !unconfirmed.has_given_up && self.channel.is_open()
    }

    /// The signal for `stall_watch`: a first message is unconfirmed, none is any more, or this publisher is dropped.
    pub(super) fn changed(&self) -> Arc<Notify> {
        lock(&self.unconfirmed).changed.clone()
    }

    /// The sequence number of the last message.
    pub(super) fn last_number(&self) -> u64 {
        lock(&self.unconfirmed).last
    }

    /// Whether a message up to this number is unconfirmed.
    pub(super) fn waits_through(&self, number: u64) -> bool {
        lock(&self.unconfirmed).oldest().is_some_and(|oldest| oldest <= number)
    }

    /// Fails the unconfirmed messages up to this number, and retires the channel. Later ones may still be confirmed.
    pub(super) fn give_up_through(&self, number: u64) {
        let reason = format!("the broker has not confirmed a message for {:?}", GRACE + REQUEST_TIMEOUT);
        tracing::warn!("Publishing on a new channel: {reason}");
        let mut unconfirmed = lock(&self.unconfirmed);
        unconfirmed.has_given_up = true;
        unconfirmed.complete(number, /* multiple */ true, || Err(Error::Lost(reason.clone()).into()));
    }

    /// Fails all unconfirmed messages, and those of the future.
    pub(super) fn fail(&self, error: Error) {
        lock(&self.unconfirmed).close(error);
    }

    /// Publishes a message and waits for its confirm.
    pub(super) async fn publish(&self, address: &Address, message: &Message) -> Outcome {
        let outgoing = self.channel.encode(address, message)?;
        // The broker returns an unroutable message without its number, so the key and the body identify it.
        let mandatory = address.mandatory.then(|| (address.routing_key.clone(), message.body.clone()));
        let (sender, receiver) = oneshot::channel();
        {
            let _order = self.order.lock().await;
            self.channel.room().await;
            let (exchange, size) = (address.exchange.clone(), message.body.len());
            let waiting = UnconfirmedMessage { exchange, size, sender, mandatory, is_returned: false };
            let number = lock(&self.unconfirmed).add(waiting)?;
            if let Err(error) = self.channel.publish(&outgoing) {
                let mut unconfirmed = lock(&self.unconfirmed);
                unconfirmed.remove(number);
                return Err(unconfirmed.closed.clone().unwrap_or_else(|| error.into()));
            }
        }
        receiver.await.unwrap_or_else(|_| Err(Error::Lost("the channel was closed".to_owned()).into()))
    }
}

impl Drop for Publisher {
    fn drop(&mut self) {
        self.changed().notify_one();
    }
}

/// Applies what the broker says on the channel to the messages that wait for their confirms.
fn note(unconfirmed: &mut Unconfirmed, notice: Notice) {
    match notice {
        Notice::Closed(error, _) => unconfirmed.close(error),
        Notice::Confirmed { number, multiple, is_accepted } => unconfirmed.complete(number, multiple, || {
            if is_accepted {
                Ok(Published::Accepted)
            } else {
                Err(Error::NotAccepted("the queue refused it".to_owned()).into())
            }
        }),
        Notice::Returned(one) => unconfirmed.returned(&one.exchange, &one.routing_key, &one.message.body),
        Notice::Cancelled(_) => {}
    }
}
