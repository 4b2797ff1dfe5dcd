//! Publishes messages on the cluster exchange.

use celeriac_broker::{Address, Error, Published};
use celeriac_cluster::membership::message::{Key, Message};
use celeriac_protocol::Message as Encoded;

use crate::shared::Consumer;

/// Whether the broker refuses something, so that a retry does not help.
pub(super) fn is_refused(error: &Error) -> bool {
    matches!(error, Error::AccessRefused { .. } | Error::Precondition(_) | Error::Unsupported { .. })
        && !error.is_recoverable()
}

pub(super) async fn publish(
    consumer: &Consumer,
    key: Key,
    message: &Message,
    mandatory: bool,
) -> Result<Published, Error> {
    let encoded = consumer.cluster.exchange.encode(message).await;
    publish_encoded(consumer, key, message.kind(), encoded, mandatory).await
}

/// Publishes a message if it could be encoded. It is counted as this kind.
pub(super) async fn publish_encoded(
    consumer: &Consumer,
    key: Key,
    kind: &'static str,
    encoded: Result<Encoded, String>,
    mandatory: bool,
) -> Result<Published, Error> {
    let message = encoded.map_err(Error::NotAccepted)?;
    let exchange = consumer.cluster.exchange.topology();
    let address = Address { mandatory, ..Address::exchange(&exchange.exchanges[0].name, key.to_string()) };
    let published = consumer.producer.control_publisher().publish_to(&exchange, &address, message).await?;
    consumer.traffic.sent(kind);
    Ok(published)
}
