//! The AMQP transport with a real RabbitMQ.

#![allow(clippy::unwrap_used, reason = "a test that fails panics")]

mod access;
mod ledgers;
mod log;
mod long;
mod losses;
mod prefetch;
mod refused;
mod streams;
mod types;

use std::sync::Arc;

use celeriac_amqp::AmqpTransport;
use celeriac_broker::conformance::Fixture;
use celeriac_broker::{BrokerUrl, Transport};
use celeriac_testkit::Vhost;

struct Corner(Vhost);

impl Corner {
    fn new() -> Self {
        Corner(celeriac_testkit::rabbitmq().vhost())
    }
}

impl Fixture for Corner {
    fn transport(&self) -> Arc<dyn Transport> {
        transport(&self.0.url())
    }

    fn counts_sessions(&self) -> bool {
        false
    }
}

/// A busy machine may miss the default time limit for connecting. A URL with parameters sets its own.
fn transport(url: &str) -> Arc<dyn Transport> {
    let url = if url.contains('?') { url.to_owned() } else { format!("{url}?connection_timeout=20000") };
    Arc::new(AmqpTransport::new(BrokerUrl::parse(&url).unwrap()).unwrap())
}

/// Runs functions of the testkit, which block, outside the threads of the runtime.
async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    tokio::task::spawn_blocking(work).await.unwrap()
}

mod conformance {
    use super::*;

    celeriac_broker::conformance_suite!(blocking(Corner::new).await);
}
