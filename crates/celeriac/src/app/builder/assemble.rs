//! Checks what a builder has collected, and creates the app from it.

use std::sync::Arc;

use celeriac_beat::app_id;
use celeriac_broker::{PublisherConnection, Transport};
use celeriac_worker::settings::{AppSettings, Policy};
use celeriac_worker::{Producer, RecoverySettings, Registry, Router, StateType};
use tokio::sync::OnceCell;

#[cfg(feature = "postgres")]
use super::postgres::Preset;
use super::{AppBuilder, TEST_LIMITS};
use crate::app::queues::tasks_by_queue;
use crate::app::{App, Inner};
use crate::client_parts::ClientParts;
use crate::connect::missing::MissingBroker;
use crate::schedule::resolve;
use crate::{Config, ConfigError, connect, environment};

impl AppBuilder {
    /// Creates the app. Variables such as `CELERIAC_BROKER_URL` take precedence over the program's settings. One with a
    /// value of the wrong type is logged and skipped.
    ///
    /// # Errors
    /// When a setting, a schedule or a limit is invalid, a task takes state that the app lacks, or this build does not support the
    /// broker or the result store.
    pub fn build(mut self) -> Result<App, ConfigError> {
        if self.reads_environment {
            self = self.read_environment()?;
        }
        if let Some(exported) = &self.exported {
            exported.complete_urls(&mut self.config)?;
        }
        #[cfg(feature = "postgres")]
        self.postgres.as_deref().map_or(Ok(()), Preset::check)?;
        let is_unset = !self.names_broker && self.config.broker_url == Config::default().broker_url;
        let transport = match connect::transport(&self.config.broker_url) {
            Err(_) if is_unset => Arc::new(MissingBroker),
            opened => opened?,
        };
        self.build_on(transport, |producer| producer)
    }

    /// Applies the variables of the environment. `CELERIAC_CONFIG` names the exported settings of a Python app.
    fn read_environment(mut self) -> Result<Self, ConfigError> {
        if let Some(file) = environment::variable("CELERIAC_CONFIG") {
            self = self.config_file(file)?;
        }
        // An invalid variable is only a warning here, because the command line reports it with its own exit code.
        for invalid in environment::apply(&mut self.config) {
            tracing::warn!("Skipped the variable {invalid}");
        }
        // Like the Python app itself, the program then obeys `CELERY_BROKER_URL` and `CELERY_RESULT_BACKEND`.
        if self.exported.is_some() {
            environment::apply_urls(&mut self.config);
        }
        Ok(self)
    }

    /// Creates the app on this transport instead of `broker_url`. By `fit`, a `TestApp` records the producer's calls.
    pub(crate) fn build_on(
        #[cfg_attr(not(feature = "postgres"), allow(unused_mut))] mut self,
        transport: Arc<dyn Transport>,
        fit: impl FnOnce(Producer) -> Producer,
    ) -> Result<App, ConfigError> {
        #[cfg(feature = "postgres")]
        let postgres = self.postgres.take().map(|url| Preset::apply(url, &mut self.config, &self.registry));
        let AppBuilder { name, config, exported, registry, schedule, fitting, .. } = self;
        check_state(&registry)?;
        registry.check_limits().map_err(|reason| ConfigError::Setting { setting: "limits", reason })?;
        // A task may inherit limits from its twin, the exported Python task of the same name.
        let mut with_twins = registry.clone();
        if let Some(exported) = &exported {
            with_twins.inherit(&exported.twins, &config.task_default_queue);
        }
        // Without a URL of its own, the limit store is the broker's server.
        let broker_as_store = with_twins.has_limits().then_some(&*config.broker_url);
        let limits = match config.celeriac_limits_url.as_deref() {
            // The URL is passed as that of a broker, for which `memory://` gives a new store in memory.
            Some(TEST_LIMITS) => connect::limit_store(None, Some(TEST_LIMITS))?,
            url => connect::limit_store(url, broker_as_store)?,
        };
        let exported_routes = exported.as_deref().map_or(&[][..], |exported| &exported.routes);
        let router = Router::new(&[&config.task_routes[..], exported_routes].concat(), &registry)?;
        let (default_queue, separate) = (&config.task_default_queue, &config.celeriac_beat_separate);
        let periodic = resolve(&schedule, &registry, &router, default_queue, separate)?;
        let (mut settings, mut sending) = (config.worker_settings()?, config.producer_settings()?);
        // Chooses the queues of workers: by the Python app's routes, or else all that the program's tasks go to.
        let mut missed_tasks = Vec::new(); // warnings of tasks whose queues the workers do not consume
        if let Some(exported) = &exported {
            exported.add_queues(&mut settings.queues);
            exported.add_queues(&mut sending.queues);
            missed_tasks = exported.choose_queues(&mut settings, &router, &registry)?;
        } else if config.task_queues.is_empty() {
            let named = tasks_by_queue(&registry, &router, &periodic, default_queue).into_keys();
            for name in named.filter(|name| name != default_queue) {
                settings.queues.known.push(settings.queues.queue(Some(&name)));
            }
        }
        // Everything is published by this one connection.
        let publisher = Arc::new(PublisherConnection::new(transport.clone()));
        let store = connect::result_store(&config, &publisher)?;
        let mut producer = fit(Producer::new(publisher, sending).route_by(router));
        if let Some(url) = config.celeriac_control_url.as_deref().filter(|url| !url.is_empty()) {
            producer = producer.control_broker(connect::control_transport(url)?);
        }
        let policy = Policy::new(&config)?;
        // Workers recover each other's tasks only within one app, so a program takes the id of its exported app.
        let of_python_app = exported.as_ref().and_then(|exported| exported.recovery(&config, policy));
        let id = app_id(&name, default_queue);
        let recovery = of_python_app
            .unwrap_or_else(|| RecoverySettings::new(&id, Some(&config.result_backend), &config, policy));
        // Refuses `celeriac_keep_failed` if no broker of the app can keep failed tasks.
        if config.celeriac_keep_failed
            && let Err(error) = producer.failed_store()
        {
            return Err(ConfigError::Broker { url: transport.display_url(), reason: error.to_string() });
        }
        // The type of the events' exchange depends on the broker of remote control.
        settings.events = settings.events.suited(producer.control_publisher().transport().capabilities());
        let producer =
            Arc::new(producer.delayed_queue_kind(config.broker_native_delayed_delivery_queue_type));
        let inner = Inner {
            name,
            shared: Arc::new(AppSettings::new(config, recovery)),
            exported,
            missed_tasks,
            #[cfg(feature = "postgres")]
            postgres,
            registry,
            schedule,
            periodic,
            client: Arc::new(ClientParts { settings, producer, codec: None }),
            transport,
            store,
            limits,
            fitting, // adds the program's own steps and commands to a worker
            counts_chords: OnceCell::new(),
        };
        Ok(App(Arc::new(inner), /* running task */ None))
    }
}

/// Checks that the app has each `State<T>` that its tasks take. `State<App>` is always there: each worker gets it.
fn check_state(registry: &Registry) -> Result<(), ConfigError> {
    if registry.has_state(StateType::of::<App>()) {
        let reason =
            "State<App> is always the task's own app; wrap another app in a type of your own".to_owned();
        return Err(ConfigError::Setting { setting: "state", reason });
    }
    let is_missing = |state: &&StateType| !registry.has_state(**state) && **state != StateType::of::<App>();
    for name in registry.names() {
        if let Some(state) = registry.task(name).and_then(|task| task.declared.states.iter().find(is_missing))
        {
            let reason = format!(
                "the task {name} takes State<{}>, but the app has no value of exactly this type; add one with `.state(..)`",
                state.name
            );
            return Err(ConfigError::Setting { setting: "state", reason });
        }
    }
    Ok(())
}
