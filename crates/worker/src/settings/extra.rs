//! The declarations of the settings that [`Config`](super::Config) has no field for. New settings go here.

use std::time::Duration;

use celeriac_protocol::{Map, Value};

use super::cure_mode::CureMode;
use super::declare::{Declared, HonouredBy, settings};
use super::delivery::DeliveryMode;
use super::error::SettingError;
use super::route::Route;
use super::value::{AppConf, SettingValue};
use super::worker::Settings;
use super::written::Written;

settings! {
    /// The settings that [`Config`](super::Config) has no field for. Later versions add more.
    #[non_exhaustive]
    pub struct ExtraConfig noting written {
        /// Where the calls of tasks go, by names and patterns.
        task_routes: Vec<Route> = Vec::new(), Clients;
        /// Whether a worker prefetches fewer tasks while those of a lost connection still run.
        worker_enable_prefetch_count_reduction: bool = true, Celeriac "see [prefetching](prefetching.md#standard-delivery)";
        /// How far delivery departs from Celery's; none means `standard` in a Python app, and `adaptive` in a Rust program.
        celeriac_delivery: Option<DeliveryMode> = None, Celeriac "see [guarantees](guarantees.md)";
        /// URL of a second broker for events, remote control, mingle and gossip; none means the broker of the tasks.
        celeriac_control_url: Option<String> = None, Celeriac
            "see [brokers](../brokers/overview.md#a-second-broker-for-events-and-remote-control)";
        /// Whether a periodic task whose runs were missed is sent once, as in Celery, instead of waiting for its next run.
        celeriac_beat_catch_up: bool = true, Clients "see [periodic tasks](../guides/periodic-tasks.md#missed-runs)";
        /// The name under which schedulers share the last runs; none means the name of the app and its default queue.
        celeriac_beat_name: Option<String> = None, Clients "see [periodic tasks](../guides/periodic-tasks.md#several-apps-and-versions)";
        /// The periodic tasks that differ between schedulers on purpose, so that each form is sent.
        celeriac_beat_separate: Vec<String> = Vec::new(), Clients "see [periodic tasks](../guides/periodic-tasks.md#several-apps-and-versions)";
        /// Whether each scheduler sends all periodic tasks by itself, as Celery's does.
        celeriac_beat_standalone: bool = false, Clients "see [periodic tasks](../guides/periodic-tasks.md#standalone)";
        /// Whether workers keep the message of a task that has failed permanently, so that it can be sent again.
        celeriac_keep_failed: bool = false, Celeriac "see [failed tasks](../guides/failed-tasks.md)";
        /// How many failed tasks of the app the broker keeps. The oldest are deleted when there are a tenth more.
        celeriac_failed_max_count: u32 = 10_000, Celeriac;
        /// The largest body of a failed task that is kept, in bytes. For a task without an outcome, it is at least 1 MiB.
        celeriac_failed_max_size: usize = 65_536, Celeriac;
        /// How long a failed task is kept.
        celeriac_failed_max_age: Duration = Duration::from_secs(14 * 86_400), Celeriac;
        /// Whether the broker keeps all revokes, and the pauses of queues.
        /// Unset keeps the revokes of random ids and the pauses, unless the delivery is `celery`.
        celeriac_keep_revokes: bool = false, Celeriac "see [revokes](../guides/revokes.md)";
        /// How long a task that a worker does not know waits for a worker that does; with 0, it fails at once. Unless it is set, it is 0 in tests and under the delivery `celery`.
        celeriac_wait_for_unknown: Duration = Duration::from_secs(600), Celeriac "see [deployment](../guides/deployment.md#a-deploy-that-adds-a-task)";
        /// How long a resumable task runs before it returns to its queue; 0 is no limit.
        celeriac_handover_after: Duration = Duration::from_secs(900), Celeriac "see [resumable tasks](../guides/resumable-tasks.md#handovers)";
        /// URL of the Redis, PostgreSQL or SQLite database in which limited tasks wait; none means the broker, and `False` turns limits off.
        celeriac_limits_url: Option<String> = None, Celeriac "see [limits](../guides/limits.md)";
        /// Selects adaptive delivery on any broker, whatever `celeriac_delivery` says, and extends it to quorum queues.
        /// The crash of a RabbitMQ cluster's node can then strand tasks.
        celeriac_rebalance_quorum: bool = false, Celeriac "see [RabbitMQ](../brokers/rabbitmq.md#quorum-queues-have-a-fixed-count)";
        /// Whether workers record their long tasks with the broker, so that others end or recover them after a death.
        /// Unset follows `celeriac_delivery`. True, unlike default, also fails a task that may have finished.
        celeriac_recovery: bool as CureMode = true, Celeriac "see [dead workers](../guides/dead-workers.md)";
        /// The silence after which others fail or take the tasks of a worker; with 0, they do only if its death is certain.
        celeriac_lost_after: Duration = Duration::from_secs(300), Celeriac "see [dead workers](../guides/dead-workers.md)";
        /// How long a late-acknowledged task waits after a second worker has died with it. It doubles with each further one.
        /// Unless it is set, it is 60, and applies only on Redis, PostgreSQL and SQLite, or with `celeriac_max_deliveries`.
        celeriac_recovery_backoff: Duration = Duration::from_secs(60), Celeriac "see [dead workers](../guides/dead-workers.md#poison-tasks)";
        /// Whether the messages of a dead worker return before the visibility timeout; true includes all late tasks, and none follows `celeriac_delivery`.
        celeriac_early_return: Option<bool> = None, Celeriac "see [guarantees](guarantees.md#the-cures)";
        /// Whether a worker keeps its messages beyond the visibility timeout; none follows `celeriac_delivery`.
        celeriac_renew_leases: Option<bool> = None, Celeriac "see [guarantees](guarantees.md#the-cures)";
        /// Whether a redelivered task is skipped if its first run has succeeded; none follows `celeriac_delivery`.
        celeriac_skip_repeats: Option<bool> = None, Celeriac "see [guarantees](guarantees.md#the-cures)";
        /// Whether a worker fetches further tasks while countdowns fill a consumer of RabbitMQ; none follows `celeriac_delivery`.
        celeriac_fetch_past_countdowns: Option<bool> = None, Celeriac "see [guarantees](guarantees.md#the-cures)";
    }
}

settings! {
    /// The settings that only the processes of a Python app act on. A Rust program refuses them.
    #[doc(hidden)]
    #[non_exhaustive]
    pub struct PythonOnlyConfig {
        /// Replace slow functions of Celery in the processes that run tasks; none follows `celeriac_delivery`, and true
        /// defers more results than default.
        celeriac_fast_paths: Option<CureMode> = None, Celeriac "see [fast paths](fast-paths.md)";
        /// Let the writes of a task's end wait for their server; none follows `celeriac_delivery`, and true, unlike
        /// default, also lets tasks wait for the store.
        celeriac_hold_results: Option<CureMode> = None, Celeriac "see [writes](writes.md)";
        /// Keep a SIGTERM that goes to all processes from the tasks; none follows `celeriac_delivery`.
        celeriac_shield_tasks: Option<bool> = None, Celeriac "see [pools](pools.md#child-processes)";
        /// Close the app's connections to a silent master that Sentinel has replaced; none follows `celeriac_delivery`.
        celeriac_follow_sentinel: Option<bool> = None, Celeriac "see [Redis](../brokers/redis.md#sentinel)";
        /// Who awaits the coroutines of tasks without the option `awaited_by`: `worker` or `app`.
        celeriac_awaited_by: Option<String> = None, App "see [coroutines](coroutines.md#who-awaits-a-coroutine)";
        /// The most tasks of the pool `asyncio` that have Django's connections at once, 1 or more.
        celeriac_django_connections: u32 = 10, App "see [coroutines](coroutines.md#django)";
        /// Start a thread in each process that runs tasks, which reports their stacks.
        celeriac_live_stacks: bool = true, App "see [stuck tasks](../guides/troubleshooting.md#a-task-is-stuck)";
        /// Whether Django's `delay_on_commit` stores its task in the open transaction; with none, it does where it can.
        celeriac_send_in_transaction: Option<bool> = None, App "see [transactions](../guides/transactions.md#django)";
    }
}

impl ExtraConfig {
    /// Adds these settings to those that `inspect conf` shows.
    #[doc(hidden)]
    pub fn show_in(&self, settings: &mut Settings) {
        for (shown, is_default) in [(&mut settings.conf, false), (&mut settings.conf_defaults, true)] {
            for (name, value) in self.compared(is_default) {
                shown.insert(name, value);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn inspect_conf_shows_them_without_passwords() {
        let (mut extra, mut settings) = (ExtraConfig::default(), Settings::default());
        extra.set("celeriac_control_url", "redis://:s3cret@host/9").unwrap();
        extra.show_in(&mut settings);
        assert_eq!(settings.conf.get("celeriac_control_url"), Some(&"redis://:********@host/9".into()));
        assert_eq!(settings.conf_defaults.get("celeriac_control_url"), None);
    }
}
