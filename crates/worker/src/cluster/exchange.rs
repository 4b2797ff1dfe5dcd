//! Publishes messages on the cluster exchange.

use celeriac_broker::{Address, Error, Published, Topology};
use celeriac_cluster::membership::message::{Key, Message};
use celeriac_protocol::Message as Encoded;

use crate::consumer::Consumer;

/// Whether the broker refuses something, so that a retry does not help.
pub(super) fn is_refused(error: &Error) -> bool {
    matches!(error, Error::AccessRefused { .. } | Error::Precondition(_) | Error::Unsupported { .. })
}

/// Publishes a message.
pub(super) async fn publish(
    consumer: &Consumer,
    exchange: &Topology,
    key: Key,
    message: &Message,
    mandatory: bool,
) -> Result<Published, Error> {
    publish_encoded(consumer, exchange, key, message.kind(), encode(consumer, message)?, mandatory).await
}

/// Publishes an encoded message, which is counted as this kind.
pub(super) async fn publish_encoded(
    consumer: &Consumer,
    exchange: &Topology,
    key: Key,
    kind: &'static str,
    message: Encoded,
    mandatory: bool,
) -> Result<Published, Error> {
    let address = Address { mandatory, ..Address::exchange(&exchange.exchanges[0].name, key.to_string()) };
    let published = consumer.producer.control_publisher().publish_to(exchange, &address, message).await;
    if published.is_ok() {
        consumer.traffic.sent(kind);
    }
    published
}

pub(super) fn encode(consumer: &Consumer, message: &Message) -> Result<Encoded, Error> {
    let encoded = consumer.settings.events.cluster_message(message);
    encoded.map_err(|error| Error::NotAccepted(error.to_string()))
}
