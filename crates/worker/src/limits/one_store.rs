//! Keeps the workers of an app from counting in two stores, as they would if only some had `celeriac_limits_url`.
//!
//! A worker whose limit store is not its broker leaves a *label*, a named marker, on the broker. A worker without the
//! setting would use the broker as its store, so it refuses to start if it finds that label.

use celeriac_broker::{Connection, Error};
use xxhash_rust::xxh3::xxh3_64;

use crate::shared::Consumer;

/// Call it once, before the worker consumes. The check is skipped if the broker denies labels to the worker's account.
pub(crate) async fn ensure_one_store(consumer: &Consumer, connection: &dyn Connection) -> Result<(), Error> {
    let (Some(limiter), Some(settings), Some(labels)) =
        (&consumer.limiter, &consumer.app.recovery, connection.labels())
    else {
        return Ok(());
    };
    let (broker, label) =
        (&consumer.broker.transport, format!("{:016x}.limits", xxh3_64(settings.app.as_bytes())));
    let has_setting = consumer.app.config.celeriac_limits_url.as_ref().is_some_and(|url| !url.is_empty());
    let has_other_store = match has_setting {
        false => labels.has_label(&label).await,
        // No label is needed if the store is the broker, or on RabbitMQ, where limits always need the setting.
        true if broker.quirks().speaks_amqp || limiter.store.display_url() == broker.display_url() => {
            Ok(false)
        }
        true => labels.set_label(&label).await.map(|()| false),
    };
    match has_other_store {
        Ok(true) => Err(Error::Unsupported {
            transport: broker.name(),
            what: "be the limit store by default, because workers of this app have used another one. Set \
                   celeriac_limits_url to that store, or to the broker's URL once it is empty",
        }),
        Err(error @ (Error::Connect { .. } | Error::Lost(_))) => Err(error),
        Ok(false) | Err(_) => Ok(()),
    }
}
