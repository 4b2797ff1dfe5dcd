//! Opens brokers and result stores by their URLs. [`AppBuilder::build`](crate::AppBuilder::build) does this
//! for an app.
//!
//! | broker | URL | features |
//! |---|---|---|
//! | RabbitMQ | `amqp://`, `amqps://` | `amqp`, `tls` |
//! | Redis | `redis://`, `rediss://`, `redis+socket:///path`, `sentinel://`, `redis+cluster://` | `redis`, `tls` |
//! | Amazon SQS | `sqs://` | `sqs`, not a default |
//! | Google Pub/Sub | `gcpubsub://projects/ID` | `gcpubsub`, not a default |
//! | an SQLite file | `sqlite:file` | `sqlite` |
//! | memory of this process | `memory://name` | |
//!
//! A program can [register](crate::broker) further brokers. `docs/reference/results.md` lists the result stores with their URLs and features.

use std::sync::Arc;

use celeriac_broker::{BrokerUrl, MemoryTransport, PublisherConnection, StandardFeature, Transport};
use celeriac_results::ResultStore;

use crate::{Config, ConfigError, broker};

/// The schemes of the brokers that this build supports.
const SCHEMES: &[&str] = &[
    #[cfg(feature = "amqp")]
    "amqp://",
    #[cfg(all(feature = "amqp", feature = "tls"))]
    "amqps://",
    #[cfg(feature = "redis")]
    "redis://",
    #[cfg(all(feature = "redis", feature = "tls"))]
    "rediss://",
    #[cfg(feature = "redis")]
    "sentinel://",
    #[cfg(feature = "redis")]
    "redis+cluster://",
    #[cfg(feature = "sqs")]
    "sqs://",
    #[cfg(feature = "gcpubsub")]
    "gcpubsub://",
    #[cfg(feature = "sqlite")]
    "sqlite:",
    "memory://",
];

/// Creates the transport for a broker's URL. It does not connect.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let transport = celeriac::connect::transport("memory://hello")?;
/// let connection = transport.connect().await?;
/// connection.close().await;
/// # Ok(())
/// # }
/// ```
///
/// # Errors
/// [`ConfigError::Broker`] when the URL is invalid, or this build does not support the broker.
pub fn transport(url: &str) -> Result<Arc<dyn Transport>, ConfigError> {
    if let Some(open) = broker::opener(url) {
        return open(url);
    }
    #[cfg(feature = "redis")]
    if celeriac_redis::RedisTransport::serves(url) {
        return Ok(Arc::new(url.parse::<celeriac_redis::RedisTransport>()?));
    }
    let parsed = BrokerUrl::parse(url)?;
    Ok(match parsed.scheme.as_str() {
        #[cfg(feature = "amqp")]
        "amqp" | "amqps" | "pyamqp" | "librabbitmq" => Arc::new(celeriac_amqp::AmqpTransport::new(parsed)?),
        #[cfg(feature = "sqlite")]
        "sqlite" | "sqla+sqlite" | "sqlalchemy+sqlite" => {
            Arc::new(celeriac_sqlite::SqliteTransport::from_url(&parsed)?)
        }
        #[cfg(feature = "sqs")]
        "sqs" => Arc::new(celeriac_sqs::SqsTransport::new(parsed)?),
        #[cfg(feature = "gcpubsub")]
        "gcpubsub" => Arc::new(celeriac_gcpubsub::PubsubTransport::new(parsed)?),
        "memory" => {
            let name = if parsed.host.is_empty() { parsed.path } else { parsed.host };
            Arc::new(MemoryTransport::named(name))
        }
        scheme => {
            let reason = match scheme {
                "sqs" | "gcpubsub" => missing_feature(scheme),
                _ => {
                    let urls: Vec<_> =
                        SCHEMES.iter().map(|url| (*url).to_owned()).chain(broker::urls()).collect();
                    format!("this kind of broker is not supported; use one of {}", urls.join(", "))
                }
            };
            return Err(ConfigError::Broker { url: parsed.to_string(), reason });
        }
    })
}

/// Says how to add a cloud broker, both to the command and to a Rust program.
fn missing_feature(feature: &str) -> String {
    // A reinstallation must keep the cloud broker that this build has.
    let features = if cfg!(any(feature = "gcpubsub", feature = "sqs")) { "gcpubsub,sqs" } else { feature };
    format!(
        "this build does not include that broker. Install a wheel of celeriac, or compile it again: \
         `pip install --force-reinstall --no-cache-dir --config-settings=build-args=--features={features} \
         path/to/celeriac`. In a Rust program, enable the feature `{feature}` of the crate celeriac"
    )
}

/// Creates the transport for `celeriac_control_url`. It does not connect.
///
/// # Errors
/// Those of [`transport`], and [`ConfigError::Broker`] for a broker that cannot broadcast.
pub fn control_transport(url: &str) -> Result<Arc<dyn Transport>, ConfigError> {
    let transport = transport(url)?;
    if transport.supports(StandardFeature::Broadcast) {
        return Ok(transport);
    }
    let reason =
        "celeriac_control_url needs a broker that can broadcast, such as Redis or RabbitMQ".to_owned();
    Err(ConfigError::Broker { url: transport.display_url(), reason })
}

/// Creates the result store of a configuration. It does not connect, but SQLite opens its file. `rpc://` uses
/// `publisher`, the connection that publishes.
///
/// # Errors
/// [`ConfigError::Results`] when the URL is invalid, or this build does not support the store.
pub fn result_store(
    config: &Config,
    publisher: &Arc<PublisherConnection>,
) -> Result<Arc<dyn ResultStore>, ConfigError> {
    let settings = config.result_settings()?;
    Ok(celeriac_results::open(&config.result_backend, settings, Some(publisher.clone()))?)
}
