//! The transport of a Python app's broker, with all its addresses.

use std::sync::Arc;

use celeriac::{ConfigError, connect};
use celeriac_amqp::AmqpTransport;
use celeriac_broker::{BrokerUrl, Transport};
use celeriac_python::report::Broker;
use celeriac_redis::{AddressList, RedisTransport};

use super::credentials;
pub use super::credentials::AskApp;

/// Creates the transport of a broker. It does not connect.
///
/// # Errors
/// When a URL is invalid, or its broker is not supported.
pub fn transport(broker: &Broker, ask: &AskApp) -> Result<Arc<dyn Transport>, ConfigError> {
    let list = (!broker.alternatives.is_empty()).then(AddressList::default);
    let address = |url: &String| address(url, list.as_ref(), ask);
    let first = address(&broker.url)?;
    let others = broker.alternatives.iter().map(address).collect::<Result<_, _>>()?;
    Ok(celeriac::__private::failover(first, others))
}

/// The transport of one address. Those of Redis in a failover share their `list`.
fn address(url: &str, list: Option<&AddressList>, ask: &AskApp) -> Result<Arc<dyn Transport>, ConfigError> {
    if !RedisTransport::serves(url) {
        let Some(name) = Broker::credential_provider(url) else { return connect::transport(url) };
        let url = BrokerUrl::parse(url)?;
        let first = url.password.clone();
        return Ok(Arc::new(credentials::for_rabbitmq(AmqpTransport::new(url)?, name, ask.clone(), first)));
    }
    let mut redis: RedisTransport = url.parse()?;
    if let Some(list) = list {
        redis = list.add(redis);
    }
    if let Some(name) = Broker::credential_provider(url) {
        redis = credentials::for_redis(redis, name, ask.clone());
    }
    Ok(Arc::new(redis))
}
