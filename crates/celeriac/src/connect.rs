//! Opens brokers and result stores by their URLs. [`AppBuilder::build`](crate::AppBuilder::build) does this
//! for an app.
//!
//! | broker | URL | features |
//! |---|---|---|
//! | RabbitMQ | `amqp://`, `amqps://` | `amqp`, `tls` |
//! | Redis | `redis://`, `rediss://`, `redis+socket:///path`, `sentinel://`, `rediscluster://` | `redis`, `tls` |
//! | PostgreSQL | `postgresql://`, `postgres://` | `postgres`, not a default |
//! | Amazon SQS | `sqs://` | `sqs`, not a default |
//! | Google Pub/Sub | `gcpubsub://projects/ID` | `gcpubsub`, not a default |
//! | an SQLite file | `sqlite:file` | `sqlite` |
//! | memory of this process | `memory://name` | |
//!
//! Several URLs with semicolons between them are tried in order.
//!
//! A program can [register](crate::broker) further brokers. `docs/reference/results.md` lists the result stores with their URLs and features.

pub(crate) mod failover;
pub(crate) mod missing;

use std::sync::Arc;

use celeriac_broker::description::{Description, priority_order};
use celeriac_broker::url::{UrlError, split};
use celeriac_broker::{BrokerUrl, MemoryTransport, PublisherConnection, StandardFeature, Transport, memory};
use celeriac_protocol::codec::Foreign;
use celeriac_results::ResultStore;

use self::failover::failover;
use crate::{Config, ConfigError, broker};

type Open = fn(&str) -> Result<Arc<dyn Transport>, ConfigError>;

/// The brokers of this build, each with the function that creates its transport.
const BROKERS: &[(&Description, Open)] = &[
    #[cfg(feature = "amqp")]
    (&celeriac_amqp::DESCRIPTION, |url| open(url, celeriac_amqp::AmqpTransport::new)),
    #[cfg(feature = "redis")]
    (&celeriac_redis::DESCRIPTION, |url| Ok(Arc::new(url.parse::<celeriac_redis::RedisTransport>()?))),
    #[cfg(feature = "postgres")]
    (&celeriac_postgres::DESCRIPTION, |url| {
        Ok(Arc::new(url.parse::<celeriac_postgres::PostgresTransport>()?))
    }),
    #[cfg(feature = "sqs")]
    (&celeriac_sqs::DESCRIPTION, |url| open(url, celeriac_sqs::SqsTransport::new)),
    #[cfg(feature = "gcpubsub")]
    (&celeriac_gcpubsub::DESCRIPTION, |url| open(url, celeriac_gcpubsub::PubsubTransport::new)),
    #[cfg(feature = "sqlite")]
    (&celeriac_sqlite::DESCRIPTION, |url| open(url, |url| celeriac_sqlite::SqliteTransport::from_url(&url))),
    (&memory::DESCRIPTION, |url| {
        open(url, |url| Ok(MemoryTransport::named(if url.host.is_empty() { url.path } else { url.host })))
    }),
];

fn open<T: Transport + 'static>(
    url: &str,
    new: fn(BrokerUrl) -> Result<T, UrlError>,
) -> Result<Arc<dyn Transport>, ConfigError> {
    Ok(Arc::new(new(BrokerUrl::parse(url)?)?))
}

/// The description of a URL's broker, if this build has it.
#[doc(hidden)]
pub fn description(url: &str) -> Option<&'static Description> {
    BROKERS.iter().map(|(description, _)| *description).find(|description| description.serves(url))
}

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
    let broker = unchecked(url)?;
    // The URL may state whether low or high priorities run first. A broker with the opposite order is refused.
    if let Ok(parsed) = BrokerUrl::parse(url)
        && let Some(stated) = parsed.parameter(priority_order::OPTION)
    {
        priority_order::check(stated, &*broker)
            .map_err(|reason| ConfigError::Broker { url: parsed.to_string(), reason })?;
    }
    Ok(broker)
}

/// The transport for a URL or a list of them, without the check of its priority order.
fn unchecked(url: &str) -> Result<Arc<dyn Transport>, ConfigError> {
    if let Some(open) = broker::opener(url) {
        return open(url);
    }
    // The URLs of Redis sentinels, or of a Redis Cluster's nodes, name one broker together, and are no failover list.
    let scheme = broker::scheme_of(url);
    let is_one_broker = scheme.contains("sentinel") || scheme.contains("cluster");
    match split(url).as_slice() {
        [first, others @ ..] if !others.is_empty() && !is_one_broker => open_list(first, others),
        _ => open_address(url),
    }
}

/// Creates a transport that fails over from one URL to the next. Redis URLs share an `AddressList`, so that a new
/// connection cleans up after one that was lost at any of the addresses.
fn open_list(first: &str, others: &[String]) -> Result<Arc<dyn Transport>, ConfigError> {
    #[cfg(feature = "redis")]
    let redis = celeriac_redis::AddressList::default();
    let open = |url: &str| -> Result<Arc<dyn Transport>, ConfigError> {
        #[cfg(feature = "redis")]
        if celeriac_redis::RedisTransport::serves(url) {
            return Ok(Arc::new(redis.add(url.parse()?)));
        }
        open_address(url)
    };
    Ok(failover(open(first)?, others.iter().map(|url| open(url)).collect::<Result<_, _>>()?))
}

fn open_address(url: &str) -> Result<Arc<dyn Transport>, ConfigError> {
    if let Some((_, open)) = BROKERS.iter().find(|(description, _)| description.serves(url)) {
        return open(url);
    }
    let parsed = BrokerUrl::parse(url)?;
    let reason = match parsed.scheme.as_str() {
        feature @ ("sqs" | "gcpubsub") => missing_feature(feature),
        "postgresql" | "postgres" => {
            "this broker needs the feature `postgres` of the crate celeriac".to_owned()
        }
        _ => {
            let own =
                BROKERS.iter().flat_map(|(description, _)| description.urls).map(|url| (*url).to_owned());
            let urls: Vec<_> = own.chain(broker::urls()).collect();
            format!("this kind of broker is not supported; use one of {}", urls.join(", "))
        }
    };
    Err(ConfigError::Broker { url: parsed.to_string(), reason })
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
    let mut settings = config.result_settings()?;
    // A result of a type that a Python app has registered with kombu is read as its dict, instead of being refused.
    settings.accept = settings.accept.with_foreign(Foreign::Dict);
    Ok(celeriac_results::open(&config.result_backend, settings, Some(publisher.clone()))?)
}

/// Creates the limit store at `url`, the setting `celeriac_limits_url`. Without that, it uses the broker's URL, which a
/// caller passes only if it needs a store. It does not connect.
///
/// # Errors
/// [`ConfigError::Setting`] when the URL is invalid, or this build does not support the store.
#[doc(hidden)]
pub fn limit_store(
    url: Option<&str>,
    broker: Option<&str>,
) -> Result<Option<celeriac_limits::Store>, ConfigError> {
    let store = match url.filter(|url| !url.is_empty()) {
        _ if celeriac_limits::is_off(url) => Ok(None),
        Some(url) => celeriac_limits::Store::new(url).map(Some),
        None => broker.map_or(Ok(None), celeriac_limits::Store::of_broker),
    };
    store.map_err(|error| ConfigError::Setting { setting: "celeriac_limits_url", reason: error.to_string() })
}
