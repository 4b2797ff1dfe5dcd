//! The messages that the broker has not confirmed yet.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use celeriac_broker::{Error, Published};
use tokio::sync::{Notify, oneshot};

pub(super) type Outcome = Result<Published, PublishError>;

#[derive(Debug, Clone, PartialEq)]
pub(super) enum PublishError {
    /// The broker has refused this message, or the connection is lost.
    Final(Error),
    /// The broker has closed the channel because of another message. This one can be sent again.
    OtherRefused(Error),
    /// The broker has closed the channel because of a message that may be this one. It can be sent again on a
    /// channel of its own.
    MaybeRefused(Error),
}

impl From<Error> for PublishError {
    fn from(error: Error) -> Self {
        PublishError::Final(error)
    }
}

/// The unconfirmed messages of a channel, by their sequence numbers.
#[derive(Default)]
pub(super) struct Unconfirmed {
    /// The sequence number of the last message. RabbitMQ counts from 1.
    pub last: u64,
    messages: BTreeMap<u64, UnconfirmedMessage>,
    /// Whether a message was never confirmed, so that the channel may be broken.
    pub has_given_up: bool,
    /// Why the channel can publish no more.
    pub closed: Option<PublishError>,
    /// Notified when there is a first message, or no more.
    pub changed: Arc<Notify>,
}

pub(super) struct UnconfirmedMessage {
    pub exchange: String,
    /// The size of the body in bytes.
    pub size: usize,
    pub sender: oneshot::Sender<Outcome>,
    /// The routing key and the body of a mandatory message, by which its return is recognised.
    pub mandatory: Option<(String, Bytes)>,
    pub is_returned: bool,
}

impl Unconfirmed {
    /// Adds the next message, and returns its sequence number.
    pub(super) fn add(&mut self, message: UnconfirmedMessage) -> Result<u64, PublishError> {
        if let Some(error) = &self.closed {
            return Err(error.clone());
        }
        if self.messages.is_empty() {
            self.changed.notify_one();
        }
        self.last += 1;
        self.messages.insert(self.last, message);
        Ok(self.last)
    }

    pub(super) fn remove(&mut self, number: u64) {
        self.messages.remove(&number);
    }

    pub(super) fn oldest(&self) -> Option<u64> {
        self.messages.keys().next().copied()
    }

    /// Marks a mandatory message as returned, which the broker reports before its confirm. A return has no sequence
    /// number, so it counts for all equal messages that are on their way.
    pub(super) fn returned(&mut self, exchange: &str, routing_key: &str, body: &[u8]) {
        for message in self.messages.values_mut().filter(|message| message.exchange == exchange) {
            let is_equal = |(key, content): &(String, Bytes)| key == routing_key && content == body;
            message.is_returned |= message.mandatory.as_ref().is_some_and(is_equal);
        }
    }

    /// Completes the message with this number; with `multiple`, also all before it.
    pub(super) fn complete(&mut self, number: u64, multiple: bool, outcome: impl Fn() -> Outcome) {
        let numbers = match (multiple, number) {
            // Zero means all messages (AMQP 0-9-1, `basic.ack`).
            (true, 0) => 0..=u64::MAX,
            (true, _) => 0..=number,
            (false, _) => number..=number,
        };
        for (_, message) in self.messages.extract_if(numbers, |_, _| true) {
            let outcome = match outcome() {
                Ok(_) if message.is_returned => Ok(Published::Returned),
                outcome => outcome,
            };
            let _ = message.sender.send(outcome);
        }
        if self.messages.is_empty() {
            self.changed.notify_one();
        }
    }

    /// Fails all messages, future ones too. If the broker has closed the channel because of one message, only that one
    /// fails for good, and the others can be sent again.
    pub(super) fn close(&mut self, error: Error) {
        let refusal = Refusal::read(&error);
        let others = match &refusal {
            Some(Refusal { reason, .. }) => {
                PublishError::OtherRefused(Error::Lost(format!("another message was refused: {reason}")))
            }
            // The reason names no message, so any of several may have caused it.
            None if matches!(error, Error::Precondition(_)) && self.messages.len() > 1 => {
                PublishError::MaybeRefused(error)
            }
            None => error.into(),
        };
        for (_, message) in std::mem::take(&mut self.messages) {
            let own = refusal.as_ref().filter(|refusal| refusal.concerns(&message));
            let failed = own.map_or_else(|| others.clone(), |refusal| refusal.error.clone().into());
            let _ = message.sender.send(Err(failed));
        }
        self.closed.get_or_insert(others);
    }
}

/// The broker's refusal of one message, for which it has closed the channel.
struct Refusal {
    reason: String,
    error: Error,
}

impl Refusal {
    /// Recognizes the errors that identify their message, by its exchange or its size.
    fn read(error: &Error) -> Option<Self> {
        let (reason, error) = match error {
            Error::NotFound(reason) | Error::AccessRefused { reason, .. } => (reason, error.clone()),
            Error::Precondition(reason) => (reason, too_large(reason)?),
            _ => return None,
        };
        Some(Refusal { reason: reason.clone(), error })
    }

    fn concerns(&self, message: &UnconfirmedMessage) -> bool {
        match self.error {
            Error::TooLarge { size, .. } => size == message.size,
            _ => {
                let name = if message.exchange.is_empty() { "amq.default" } else { &message.exchange };
                self.reason.contains(&format!("exchange '{name}'"))
            }
        }
    }
}

/// Reads RabbitMQ's error for a message above its limit: "message size 20971520 is larger than configured max
/// size 16777216".
fn too_large(reason: &str) -> Option<Error> {
    let (size, rest) = reason.split_once("message size ")?.1.split_once(" is larger than ")?;
    let limit = rest.rsplit_once("max size ")?.1;
    Some(Error::TooLarge { size: size.parse().ok()?, limit: limit.trim().parse().ok()? })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message(size: usize) -> (UnconfirmedMessage, oneshot::Receiver<Outcome>) {
        let (sender, receiver) = oneshot::channel();
        (
            UnconfirmedMessage { exchange: String::new(), size, sender, mandatory: None, is_returned: false },
            receiver,
        )
    }

    #[test]
    fn a_message_above_the_limit_is_distinguished_from_others() {
        let mut unconfirmed = Unconfirmed::default();
        let mut add = |size| {
            let (message, receiver) = message(size);
            unconfirmed.add(message).unwrap();
            receiver
        };
        let (mut small, mut large) = (add(10), add(2000));
        let reason = "PRECONDITION_FAILED - message size 2000 is larger than configured max size 1000";
        unconfirmed.close(Error::Precondition(reason.to_owned()));
        assert_eq!(large.try_recv(), Ok(Err(Error::TooLarge { size: 2000, limit: 1000 }.into())));
        assert!(matches!(small.try_recv(), Ok(Err(PublishError::OtherRefused(_)))));
    }

    #[test]
    fn a_multiple_confirm_completes_messages_up_to_its_number() {
        for (number, left) in [(0, &[][..]), (1, &[2, 3]), (2, &[3]), (u64::MAX, &[])] {
            let mut unconfirmed = Unconfirmed::default();
            for _ in 1..=3 {
                unconfirmed.add(message(0).0).unwrap();
            }
            unconfirmed.complete(number, true, || Ok(Published::Accepted));
            let messages = &unconfirmed.messages;
            assert!(messages.keys().eq(left), "{number}: {:?}", messages.keys());
        }
    }

    #[test]
    fn a_return_concerns_only_mandatory_messages_with_its_key_and_body() {
        let mut unconfirmed = Unconfirmed::default();
        let receivers = [None, Some(("a", "1")), Some(("b", "2")), Some(("a", "2"))].map(|mandatory| {
            let (message, receiver) = message(0);
            let mandatory = mandatory.map(|(key, body)| (key.to_owned(), Bytes::from(body)));
            unconfirmed.add(UnconfirmedMessage { mandatory, ..message }).unwrap();
            receiver
        });
        unconfirmed.returned("", "a", b"2");
        unconfirmed.returned("other", "a", b"1");
        unconfirmed.complete(4, true, || Ok(Published::Accepted));
        let returned = receivers.map(|mut receiver| receiver.try_recv() == Ok(Ok(Published::Returned)));
        assert_eq!(returned, [false, false, false, true]);
    }
}
