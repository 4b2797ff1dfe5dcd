//! What the settings mean for a worker, a producer and a result store.

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use celeriac_broker::{ExchangeKind, Queue};
use celeriac_cluster::membership::limits::MAX_WATCHERS;
use celeriac_protocol::codec::{Accept, Compression, Serializer, check_included};
use celeriac_results::Retry;

use super::config::Config;
use super::delivery::DeliveryMode;
use super::error::ConfigError;
use super::host::{host, origin};
use super::producer::ProducerSettings;
use super::worker::Settings;
use crate::broker::topology::{ControlSettings, EventSettings, Queues, TaskQueue};
use crate::task::Rate;

/// How many workers may listen to the heartbeats of all.
const WATCHERS: RangeInclusive<usize> = 1..=MAX_WATCHERS;
const BEAT_INTERVALS: RangeInclusive<Duration> = Duration::from_millis(500)..=Duration::from_secs(60);

impl Config {
    /// The settings of a worker that is named `celery@host`.
    ///
    /// # Errors
    /// [`ConfigError::Setting`].
    pub fn worker_settings(&self) -> Result<Settings, ConfigError> {
        let mut changed = self.with_defaults().filter(|(_, own, default)| own != default);
        if let Some((setting, ..)) = changed.find(|(setting, ..)| setting.is_python_only) {
            return Err(ConfigError::setting(setting.name, "only a Python app has it"));
        }
        let (gossip_watchers, gossip_beat) = self.gossip()?;
        Ok(Settings {
            hostname: format!("celery@{}", host()),
            queues: self.queues(),
            accept: accept("accept_content", &self.accept_content)?.for_tasks(),
            result_retry: self.retry(),
            task_default_rate_limit: self.rate_limit()?,
            gossip_watchers,
            gossip_beat,
            events: self.event_settings()?,
            control: self.control_settings()?,
            conf: self.changed(), // the settings that differ from their defaults, for `inspect conf`
            conf_defaults: self.unchanged(),
            ..self.unchecked_settings()
        })
    }

    /// The number of watchers, and the interval of the leader's messages.
    #[doc(hidden)]
    pub fn gossip(&self) -> Result<(usize, Duration), ConfigError> {
        Ok((
            within("celeriac_gossip_watchers", self.celeriac_gossip_watchers, WATCHERS)?,
            within("celeriac_gossip_beat", self.celeriac_gossip_beat, BEAT_INTERVALS)?,
        ))
    }

    /// The settings of a worker as far as they need no check; the others have their defaults.
    #[doc(hidden)]
    pub fn unchecked_settings(&self) -> Settings {
        let mut settings = Settings::default();
        self.copy_to(&mut settings); // copies the values that the worker takes as they are
        Settings {
            concurrency: self.worker_concurrency.unwrap_or(settings.concurrency),
            prefetch_multiplier: self.worker_prefetch_multiplier.unwrap_or(settings.prefetch_multiplier),
            eta_task_limit: self.worker_eta_task_limit.unwrap_or(settings.eta_task_limit),
            ..settings
        }
    }

    /// The settings of a producer.
    ///
    /// # Errors
    /// [`ConfigError::Setting`].
    pub fn producer_settings(&self) -> Result<ProducerSettings, ConfigError> {
        Ok(ProducerSettings {
            queues: self.queues(),
            serializer: serializer("task_serializer", &self.task_serializer)?,
            compression: compression("task_compression", self.task_compression.as_deref())?,
            origin: origin(),
            max_retries: if self.task_publish_retry { self.task_publish_retry_policy.max_retries } else { 0 },
            priority: self.task_default_priority,
            drops_expired: self.celeriac_delivery == Some(DeliveryMode::Celery),
            keeps_all_revokes: self.celeriac_keep_revokes == Some(true),
            sent_events: if self.task_send_sent_event { Some(self.event_settings()?) } else { None },
        })
    }

    /// The settings of a result store.
    ///
    /// # Errors
    /// [`ConfigError::Setting`].
    pub fn result_settings(&self) -> Result<celeriac_results::Settings, ConfigError> {
        Ok(celeriac_results::Settings {
            serializer: serializer("result_serializer", &self.result_serializer)?,
            compression: compression("result_compression", self.result_compression.as_deref())?,
            accept: match &self.result_accept_content {
                Some(names) => accept("result_accept_content", names)?,
                None => accept("accept_content", &self.accept_content)?,
            },
            expires: self.result_expires,
            persistent: self.result_persistent,
            global_keyprefix: self.result_global_keyprefix.clone(),
            chord_ordered: self.result_chord_ordered,
            retry: self.retry(),
        })
    }

    fn rate_limit(&self) -> Result<Option<Rate>, ConfigError> {
        let text = self.task_default_rate_limit.as_deref().unwrap_or_default();
        Rate::parse(text).map_err(|error| ConfigError::setting("task_default_rate_limit", error))
    }

    fn retry(&self) -> Retry {
        Retry {
            always: self.result_backend_always_retry,
            limit: self.result_backend_max_retries,
            base: Duration::from_millis(self.result_backend_base_sleep_between_retries_ms.into()),
            max: Duration::from_millis(self.result_backend_max_sleep_between_retries_ms.into()),
        }
    }

    fn control_settings(&self) -> Result<ControlSettings, ConfigError> {
        never_both("control_queue_durable", self.control_queue_durable, self.control_queue_exclusive)?;
        Ok(ControlSettings {
            namespace: self.control_exchange.clone(),
            queue: Queue {
                durable: self.control_queue_durable,
                exclusive: self.control_queue_exclusive,
                auto_delete: !self.control_queue_durable,
                expires: Some(self.control_queue_expires),
                message_ttl: Some(self.control_queue_ttl),
                ..Queue::new("")
            },
            serializer: serializer("task_serializer", &self.task_serializer)?,
            accept: accept("accept_content", &self.accept_content)?,
            clock: Arc::default(),
        })
    }

    fn event_settings(&self) -> Result<EventSettings, ConfigError> {
        never_both("event_queue_durable", self.event_queue_durable, self.event_queue_exclusive)?;
        Ok(EventSettings {
            exchange: self.event_exchange.clone(),
            kind: ExchangeKind::Topic,
            queue: Queue {
                durable: self.event_queue_durable,
                exclusive: self.event_queue_exclusive,
                auto_delete: !self.event_queue_durable,
                expires: Some(self.event_queue_expires),
                message_ttl: Some(self.event_queue_ttl),
                ..Queue::new(&self.event_queue_prefix)
            },
            serializer: serializer("event_serializer", &self.event_serializer)?,
            // As Celery's receiver: the serializer in use, and JSON.
            accept: accept("event_serializer", &[self.event_serializer.clone(), "json".to_owned()])?,
            exact_utcoffset: false, // events state whole hours, as before Celery 5.7
        })
    }

    fn queues(&self) -> Queues {
        let known_queue = |queue: Queue| {
            let mut known = TaskQueue::from(queue);
            known.exchange.kind = self.task_default_exchange_type;
            known
        };
        let known = if self.task_queues.is_empty() {
            let queue = Queue {
                kind: self.task_default_queue_type,
                max_priority: self.task_queue_max_priority,
                ..Queue::new(&self.task_default_queue)
            };
            vec![known_queue(queue)]
        } else {
            self.task_queues.iter().cloned().map(known_queue).collect()
        };
        Queues {
            default: self.task_default_queue.clone(),
            kind: self.task_create_missing_queue_type,
            max_priority: self.task_queue_max_priority,
            known,
        }
    }
}

fn within<T: PartialOrd + std::fmt::Debug>(
    setting: &'static str,
    value: T,
    bounds: RangeInclusive<T>,
) -> Result<T, ConfigError> {
    if bounds.contains(&value) {
        return Ok(value);
    }
    let reason = format!("expected {:?} to {:?}, not {value:?}", bounds.start(), bounds.end());
    Err(ConfigError::Setting { setting, reason })
}

/// An exclusive queue is deleted with its connection, so it cannot be durable too (`celery/app/control.py`).
fn never_both(setting: &'static str, durable: bool, exclusive: bool) -> Result<(), ConfigError> {
    if durable && exclusive {
        return Err(ConfigError::setting(setting, "a queue cannot be both durable and exclusive"));
    }
    Ok(())
}

/// Fails for a serializer or a compression whose Cargo feature this build lacks.
fn included(setting: &'static str, name: &str) -> Result<(), ConfigError> {
    check_included(name).map_err(|reason| ConfigError::setting(setting, format!("{name}: {reason}")))
}

fn accept(setting: &'static str, names: &[String]) -> Result<Accept, ConfigError> {
    names.iter().try_for_each(|name| included(setting, name))?;
    Accept::new(names).map_err(|error| ConfigError::setting(setting, error))
}

fn compression(setting: &'static str, name: Option<&str>) -> Result<Option<Compression>, ConfigError> {
    let Some(name) = name else { return Ok(None) };
    included(setting, name)?;
    let reason = || format!("unknown compression {name:?}; use zlib (gzip), bzip2, lzma, zstd or brotli");
    Compression::from_name(name).map(Some).ok_or_else(|| ConfigError::setting(setting, reason()))
}

fn serializer(setting: &'static str, name: &str) -> Result<Serializer, ConfigError> {
    included(setting, name)?;
    let reason = || match name {
        "pickle" => "pickle works only in Python apps; use json, msgpack or yaml".to_owned(),
        name => format!("unknown serializer {name:?}; use json, msgpack or yaml"),
    };
    Serializer::from_name(name).ok_or_else(|| ConfigError::Setting { setting, reason: reason() })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::GossipMode;

    #[test]
    fn a_worker_has_the_default_gossip() {
        let (resolved, own) = (Config::default().worker_settings().unwrap(), Settings::default());
        assert_eq!((resolved.gossip_watchers, resolved.gossip_beat), (own.gossip_watchers, own.gossip_beat));
    }

    #[test]
    fn gossip_has_bounds() {
        let settings = |watchers, beat| {
            let beat = Duration::from_secs_f64(beat);
            let config = Config {
                celeriac_gossip: GossipMode::Stream,
                celeriac_gossip_watchers: watchers,
                celeriac_gossip_beat: beat,
                ..Config::default()
            };
            config.worker_settings().map_err(|error| error.to_string())
        };
        for (watchers, beat) in [(1, 0.5), (16, 60.0)] {
            let settings = settings(watchers, beat).unwrap();
            assert_eq!(settings.gossip_mode, GossipMode::Stream);
            assert_eq!((settings.gossip_watchers, settings.gossip_beat.as_secs_f64()), (watchers, beat));
            assert_eq!(settings.conf.get("celeriac_gossip"), Some(&"stream".into()));
        }
        let wrong = |watchers, beat| settings(watchers, beat).unwrap_err();
        assert_eq!(wrong(0, 5.0), "celeriac_gossip_watchers: expected 1 to 16, not 0");
        assert_eq!(wrong(17, 5.0), "celeriac_gossip_watchers: expected 1 to 16, not 17");
        assert_eq!(wrong(2, 0.4), "celeriac_gossip_beat: expected 500ms to 60s, not 400ms");
        assert_eq!(wrong(2, 61.0), "celeriac_gossip_beat: expected 500ms to 60s, not 61s");
    }
}
