//! Assembles the running worker from its configuration.

use std::sync::Arc;

use celeriac_broker::StandardFeature;
use celeriac_cluster::heart::Heart;
use celeriac_protocol::codec::Foreign;
use chrono::Utc;

use super::parts::Parts;
use crate::acks::AckHistory;
use crate::base::outbox::Outbox;
use crate::base::shutdown::ShutdownHandle;
use crate::broker::connection::BrokerConnection;
use crate::broker::topology::{ClusterExchange, Codec, ControlSettings};
use crate::execute::{
    Autoscaler, ExecutorContext, ExecutorFactory, HostedExecutor, NativeExecutor, Pool, Threads, Tracer,
    Unrun,
};
use crate::failed::Keeper;
use crate::metrics::counters::Counters;
use crate::metrics::traffic::ClusterTraffic;
use crate::observe::events::{Dispatcher, EventFormat, Observer};
use crate::publish::canvas::{Accumulate, Chords, Unlock};
use crate::request::revokes::{RevokedResults, Revokes, Rows};
use crate::request::{Committers, Handovers, HeldRequests, IsShared, TaskEntries};
use crate::settings::recovery::RecoverySettings;
use crate::settings::{GossipMode, Settings};
use crate::shared::limiter::Limiter;
use crate::shared::recovery_log::RecoveryLog;
use crate::shared::{Cluster, ConsumedQueues, Consumer};
use crate::task::NativeTask;

/// What a program adds to the [`Parts`] by the methods of its worker.
#[derive(Default)]
pub(super) struct Assembly {
    pub(super) counters: Arc<Counters>,
    pub(super) shutdown: ShutdownHandle,
    /// The program's serializer for remote control messages that Rust cannot read.
    pub(super) codec: Option<Arc<dyn Codec>>,
    /// Set if only the program has the serializer of events.
    pub(super) event_codec: Option<Arc<dyn Codec>>,
    pub(super) executor: Option<ExecutorFactory>,
    pub(super) observer: Option<Arc<dyn Observer>>,
    /// Whether native tasks, those written in Rust, run on separate threads.
    pub(super) tasks_apart: bool,
    pub(super) measures_tasks: bool,
}

impl Assembly {
    /// Creates the state that all steps share, and starts the executor. `acknowledged` has the messages that the
    /// previous process has finished, from the state file.
    pub(super) fn assemble(mut self, mut parts: Parts, acknowledged: AckHistory) -> Consumer {
        Self::log_missing_features(&parts);
        parts.registry.unshared_unique_keys().iter().for_each(|warning| tracing::warn!("{warning}"));
        // The names under which the limit store knows this broker.
        let broker_names = celeriac_limits::Broker::new(&**parts.producer.publisher().transport());
        Self::suit_control_broker(&mut parts);
        let settings = Arc::new(parts.settings.clone());
        let mut app = Arc::unwrap_or_clone(parts.app.clone());
        app.policy = app.policy.with_max_deliveries(settings.max_deliveries);
        let app = Arc::new(app);
        // The keeper saves the messages of failed tasks for a later retry.
        let keeper = parts.producer.failed_store().ok().map(|store| Arc::new(Keeper::new(store, &app)));
        let traffic = Arc::<ClusterTraffic>::default();
        // PostgreSQL has a row for each revoked id, which the worker must delete if the app takes a revoke back.
        let rows = (parts.transport.quirks().flags_revoked)
            .then(|| Rows::start(parts.producer.publisher().clone(), settings.revoke_expires));
        let requests = HeldRequests::new(acknowledged, Self::committers(&parts));
        // `lasting`: a revoke does not expire while its task is held, nor at all for a random id if revokes are kept.
        let revokes = Revokes::new(settings.revokes_max, settings.revoke_expires.as_secs_f64())
            .lasting(requests.clone(), app.policy.keeps_revokes);
        let test_time = parts.producer.is_for_tests().then(|| parts.producer.now());
        let revokes = Arc::new(revokes.with_rows(rows).with_test_time(test_time));
        let events = Arc::new(Dispatcher::new(
            &settings,
            EventFormat::new(&settings, self.event_codec.clone(), self.codec.clone()),
            parts.producer.clock().clone(),
            parts.producer.control_publisher().clone(),
            self.counters.clone(),
            traffic.clone(),
        ));
        let handovers = Arc::new(Handovers {
            shutdown: self.shutdown.clone(),
            revokes: revokes.clone(),
            after: app.config.celeriac_handover_after,
            queues: settings.queues.clone(),
            transport: parts.transport.clone(),
            warned: std::sync::Mutex::default(),
        });
        let outbox = Arc::new(Outbox::new(app.policy.holds_results, settings.result_retry));
        // `Unrun` ends messages that cannot run here. With `is_final`, it saves them and calls their errbacks. It
        // does not with `celeriac_delivery=celery` (the preset), or where a rejected message stays with the broker.
        let unrun = Arc::new(Unrun {
            producer: parts.producer.clone(),
            keeper: keeper.clone().filter(|_| !parts.producer.is_for_tests()),
            outbox: outbox.clone(),
            hostname: settings.hostname.clone(),
            accept: settings.accept.clone(),
            is_final: !app.policy.has_preset && !parts.host.keeps_rejected,
        });
        let context = ExecutorContext {
            settings: parts.settings.clone(),
            events: events.clone(),
            revokes: revokes.clone(),
            counters: self.counters.clone(),
            app: app.clone(),
            keeper: keeper.clone(),
            producer: parts.producer.clone(),
            shutdown: self.shutdown.clone(),
            outbox,
            unrun: unrun.clone(),
        };
        let pool = self.pool(&mut parts, context, &handovers);
        let connection = |transport| Arc::new(BrokerConnection::new(transport));
        let started = Utc::now().timestamp_millis().unsigned_abs();
        let heart = Heart::new(settings.heartbeat_interval.as_secs_f64(), started);
        let control = ControlSettings { accept: settings.accept.clone(), ..settings.control.clone() };
        let exchange = || {
            ClusterExchange::new(&settings.events, &control, self.codec.clone(), self.event_codec.as_deref())
        };
        let broker = connection(parts.transport);
        let second_broker = parts.producer.control_transport().cloned().map(connection);
        // The recovery log is on the first broker that can have it.
        let brokers = [
            (Some(&broker), parts.producer.publisher()),
            (second_broker.as_ref(), parts.producer.control_publisher()),
        ];
        let tasks = Arc::<TaskEntries>::default();
        tasks.add(&parts.registry, &settings);
        let recovery = brokers.into_iter().find_map(|(broker, publisher)| {
            let recovery = RecoverySettings { policy: app.policy, ..app.recovery.clone()? };
            let broker = broker.filter(|broker| recovery.suits(&*broker.transport))?.clone();
            let (settings, tasks) = (settings.clone(), tasks.clone());
            Some(Arc::new(RecoveryLog::new(recovery, broker, publisher, exchange(), settings, tasks)))
        });
        let cluster = Cluster::new(heart, exchange());
        Consumer {
            lifecycle: Arc::default(),
            shutdown: self.shutdown,
            broker,
            second_broker,
            queues: ConsumedQueues::new(settings.task_queues()),
            pool,
            tasks,
            requests,
            revokes,
            handovers,
            reconnects: !parts.host.ends_without_broker,
            keeps_rejected: parts.host.keeps_rejected,
            unrun,
            installed: parts.host.installed,
            app,
            keeper,
            missing_queues: std::sync::Mutex::default(),
            revoked_results: RevokedResults::default(),
            producer: parts.producer,
            store: parts.store,
            cluster,
            recovery,
            limiter: parts.limits.map(|store| Limiter::new(store, broker_names)),
            events,
            observer: self.observer,
            counters: self.counters,
            metrics: self.measures_tasks.then(Arc::default),
            traffic,
            codec: self.codec,
            settings,
        }
    }

    fn committers(parts: &Parts) -> Option<Committers> {
        let is_shared: IsShared = match parts.store.database().map(str::to_owned) {
            _ if parts.host.shares_database => Box::new(|_| true),
            Some(database) => Box::new(move |of_broker| of_broker == database),
            None => return None,
        };
        Some(Committers::new(is_shared, &parts.settings.hostname, &parts.settings.queues))
    }

    fn log_missing_features(parts: &Parts) {
        let missing =
            StandardFeature::NAMED.iter().filter(|(feature, _)| !parts.transport.supports(*feature));
        let names: Vec<_> = missing.map(|(_, name)| *name).collect();
        if !names.is_empty() {
            tracing::info!("The {} transport lacks: {}", parts.transport.name(), names.join(", "));
        }
    }

    /// Adapts the settings to the broker that carries events, remote control and gossip.
    fn suit_control_broker(parts: &mut Parts) {
        let transport = parts.producer.control_transport().unwrap_or(&parts.transport);
        // Gossip by watchers needs the broker to return unroutable messages, which shows that there is no leader.
        if !transport.supports(StandardFeature::Returns) {
            parts.settings.gossip_mode = GossipMode::Classic;
        }
        let Settings { events, task_events, heartbeat, enable_remote_control, mingle, gossip, .. } =
            &mut parts.settings;
        *events = events.clone().suited(transport.capabilities()); // chooses a topic or fanout exchange
        if transport.supports(StandardFeature::Broadcast) {
            return;
        }
        let wanted = [task_events, heartbeat, enable_remote_control, mingle, gossip].map(std::mem::take);
        if wanted.contains(&true) {
            tracing::warn!(
                "The {} transport cannot broadcast: events, remote control, mingle and gossip are off. \
                 Set celeriac_control_url to a second broker to turn them on.",
                transport.name()
            );
        }
    }

    /// Starts the program's executor or the one for native tasks.
    fn pool(&mut self, parts: &mut Parts, context: ExecutorContext, handovers: &Arc<Handovers>) -> Pool {
        let (is_native, outbox) = (self.executor.is_none(), context.outbox.clone());
        // Whether the prefetch count follows the durations of tasks. A program's own executor says that itself.
        let by_time = parts.prefetches_by_time && is_native;
        let HostedExecutor { executor, backend } = match self.executor.take() {
            Some(create) => create(context),
            None => self.native_executor(parts, context, handovers.clone()),
        };
        let prefetches_by_time = by_time || executor.prefetches_by_time();
        let autoscaler = parts.settings.autoscale.map(|bounds| Autoscaler::new(executor.clone(), bounds));
        Pool { executor, autoscaler, backend, outbox, prefetches_by_time, is_native }
    }

    fn native_executor(
        &self,
        parts: &mut Parts,
        context: ExecutorContext,
        handovers: Arc<Handovers>,
    ) -> HostedExecutor {
        let ExecutorContext {
            settings, app, keeper, events, revokes, counters, producer, outbox, unrun, ..
        } = context;
        let chords = Chords {
            producer: producer.clone(),
            store: parts.store.clone(),
            outbox: outbox.clone(),
            join_timeout: settings.result_chord_join_timeout,
        };
        // These are Celery's built-in tasks, such as `celery.map`, `celery.accumulate` and `celery.chord_unlock`.
        parts.registry.add_maps();
        if parts.registry.task(Accumulate.name()).is_none() {
            parts.registry.add(Accumulate);
        }
        let unlock = Unlock(Arc::new(chords.clone()));
        if parts.store.needs_chord_members() && parts.registry.task(unlock.name()).is_none() {
            parts.registry.add(unlock);
        }
        let tracer = Arc::new(Tracer {
            app,
            keeper,
            unrun,
            pid: std::process::id(),
            hostname: settings.hostname.as_str().into(),
            accept: settings.accept.with_foreign(Foreign::Keep),
            result_extended: settings.result_extended,
            outbox,
            store: parts.store.clone(),
            environment: Arc::new(parts.registry.environment.clone()),
            chords,
            handovers,
            events,
            revokes,
            producer,
            counters,
        });
        let most = settings.autoscale.map_or(settings.concurrency, |bounds| bounds.max);
        let threads = Threads::new(self.tasks_apart.then_some(most));
        let executor = NativeExecutor::new(settings.concurrency, &tracer, threads);
        HostedExecutor { executor: Arc::new(executor), backend: Arc::new(tracer) }
    }
}
