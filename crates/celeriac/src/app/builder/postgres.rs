//! The settings of a service whose only server is PostgreSQL.

use std::thread::available_parallelism;

use celeriac_broker::url::{sanitize, split};
use celeriac_worker::Registry;

use crate::{Config, ConfigError, DeliveryMode};

/// The slots of a worker whose tasks are all `async`. Each task may want a connection of the program's pool, which has 10 by
/// default in sqlx. Many more slots would make tasks fail by its timeout.
const ASYNC_SLOTS: usize = 32;

/// What [`AppBuilder::postgres`](super::AppBuilder::postgres) has done to an app.
pub(in crate::app) struct Preset {
    pub url: String,
    /// The settings before they were completed. A copy of the app starts from these, so that it follows another broker.
    pub stated: Config,
}

impl Preset {
    pub(super) fn check(url: &str) -> Result<(), ConfigError> {
        let reason = "`.postgres(..)` takes one URL that begins with postgresql://".to_owned();
        if is_one_database(url) {
            Ok(())
        } else {
            Err(ConfigError::Broker { url: sanitize(url, "**"), reason })
        }
    }

    /// Completes the settings that nothing else has set.
    pub(super) fn apply(url: String, config: &mut Config, registry: &Registry) -> Self {
        let stated = config.clone();
        let is_in_broker = is_one_database(&config.broker_url);
        if config.result_backend.is_empty() {
            config.result_backend = if is_in_broker { &config.broker_url } else { &url }.clone();
        }
        // A broker in PostgreSQL is the limit store by default, and so is the one in memory.
        if !is_in_broker && !config.broker_url.starts_with("memory:") && registry.has_limits() {
            config.celeriac_limits_url.get_or_insert_with(|| url.clone());
        }
        if config.celeriac_delivery != Some(DeliveryMode::Celery) {
            config.celeriac_keep_revokes.get_or_insert(true);
        }
        if tasks(registry, /* is_blocking */ true).next().is_none() {
            let cpus = available_parallelism().map_or(1, usize::from);
            config.worker_concurrency.get_or_insert(ASYNC_SLOTS.max(cpus));
        }
        Preset { url, stated }
    }

    /// The warning for an app whose `async` tasks have few slots, because others block.
    pub(in crate::app) fn few_slots(&self, registry: &Registry) -> Option<String> {
        let blocking = tasks(registry, /* is_blocking */ true).next()?;
        let has_async = tasks(registry, /* is_blocking */ false).next().is_some();
        (has_async && self.stated.worker_concurrency.is_none()).then(|| {
            format!(
                "This worker has only one slot for each CPU, because the task {blocking} is not async. Set \
                 worker_concurrency or -c to choose their number."
            )
        })
    }
}

/// Whether a URL names PostgreSQL, and is no list of brokers.
pub(crate) fn is_one_database(url: &str) -> bool {
    celeriac_postgres::DESCRIPTION.serves(url) && split(url).len() == 1
}

/// The names of the program's own tasks that block, or of those that do not.
fn tasks(registry: &Registry, is_blocking: bool) -> impl Iterator<Item = &str> {
    let fits =
        move |name: &&str| registry.task(name).is_some_and(|task| task.declared.is_blocking == is_blocking);
    registry.names().into_iter().filter(|name| !name.starts_with("celery.")).filter(fits)
}
