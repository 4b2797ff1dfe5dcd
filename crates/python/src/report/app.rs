//! The report of the main process.

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use celeriac_broker::Transport;
use celeriac_broker::description::kombu;
use celeriac_protocol::{Map, Value};
use celeriac_worker::settings::InstalledCelery;
use celeriac_worker::{Declaration, Registry, TaskOptions, TaskQueue};

use super::broker::Broker;
use super::command::Command;
use super::error::ReportError;
use super::fields::Fields;
use super::float_limits::FloatLimits;
use super::main_options::MainOptions;
use super::worker_options::WorkerOptions;
use super::{queues, tasks};

/// The app as it is after the receivers of Celery's startup signals have run. It contains passwords, so it does not
/// implement `Debug`.
#[derive(Clone)]
pub struct Report {
    /// All settings, by their lower-case names.
    pub(super) conf: Map,
    /// The names of the settings that the app sets.
    pub(super) changed: HashSet<String>,
    pub worker: WorkerOptions,
    pub tasks: HashMap<String, TaskOptions>,
    /// For each task, its limits for the cluster and whether it is resumable.
    declarations: HashMap<String, Declaration>,
    /// Which time limits are floats.
    pub floats: FloatLimits,
    pub consume: Vec<TaskQueue>,
    pub known: Vec<TaskQueue>,
    /// The names of kombu's `Broadcast` queues.
    broadcasts: HashSet<String>,
    /// The names of queues by their aliases.
    aliases: HashMap<String, String>,
    /// The broker that tasks come from.
    pub read: Broker,
    /// The broker that everything is sent to.
    pub write: Broker,
    /// Whether the results are in the broker's schema in PostgreSQL.
    pub shares_database: bool,
    /// The signals that have receivers.
    pub signals: HashSet<String>,
    /// Contains `worker` and `consumer` if the app has such bootsteps, and `info` if Python adds to `inspect stats`
    /// (`step_features` in `python/celeriac/report/worker.py`).
    pub(crate) steps: HashSet<String>,
    pub(crate) main: MainOptions,
    log_samples: Vec<(i64, f64, String, String)>,
    /// The app's own remote control commands, by name.
    pub controls: HashMap<String, Command>,
    /// Features of the app that are not supported, one line each.
    pub unsupported: Vec<String>,
    /// The versions of `python`, `celery`, `kombu` and `billiard`.
    pub versions: HashMap<String, String>,
    /// The text that Celery prints at its start, without colours. Empty with `--quiet`.
    pub banner: String,
}

impl Report {
    /// Reads the report of the main process.
    ///
    /// # Errors
    /// When a setting of the app is invalid for a worker.
    pub fn read(value: &Value) -> Result<Self, ReportError> {
        let report = Fields::of("report", value)?;
        let worker = report.part("worker")?;
        let (queues, connection) = (report.part("queues")?, report.part("connection")?);
        let conf = report.part("conf")?;
        let tasks = report.part("tasks")?;
        let controls = report.part("controls")?;
        // Tasks and queues inherit these, and the error should name the setting.
        tasks::rate(&conf, "task_default_rate_limit")?;
        conf.number::<u8>("task_queue_max_priority")?;
        let mut read = Broker::read(&connection.part("read")?, &conf)?;
        // The worker logs these lines at its start.
        read.unsupported.extend(report.texts("notes"));
        let (consume, known) = queues::read(&queues, read.has_queue_types())?;
        Ok(Report {
            changed: report.texts("changed").into_iter().collect(),
            worker: WorkerOptions::read(&worker)?,
            tasks: tasks
                .parts()
                .map(|(name, task)| {
                    tasks::options(&task?.named(&format!("task {name}"))).map(|options| (name, options))
                })
                .collect::<Result<_, _>>()?,
            declarations: tasks
                .parts()
                .filter_map(|(name, task)| Some((name, tasks::declaration(&task.ok()?))))
                .collect(),
            floats: FloatLimits::read(&tasks, &worker)?,
            consume,
            known,
            broadcasts: queues.texts("broadcasts").into_iter().collect(),
            aliases: queues.part("aliases").map(Fields::into_texts).unwrap_or_default(),
            read,
            write: Broker::read(&connection.part("write")?, &conf)?,
            shares_database: report.value("shares_database").is_true(),
            signals: report.texts("signals").into_iter().collect(),
            steps: report.texts("steps").into_iter().collect(),
            main: MainOptions::read(report.value("main"))?,
            log_samples: celeriac_protocol::from_value(worker.value("log_samples").clone())
                .unwrap_or_default(),
            controls: controls
                .parts()
                .map(|(name, one)| Ok((name, Command::read(&one?))))
                .collect::<Result<_, _>>()?,
            unsupported: report.texts("unsupported"),
            versions: report.part("versions")?.into_texts(),
            banner: report.text("banner").unwrap_or_default(),
            conf: conf.into_map(),
        })
    }

    /// The tasks, for a worker whose executor runs them in Python.
    pub fn registry(&self) -> Registry {
        let mut registry = Registry::default();
        for (name, options) in &self.tasks {
            registry.declare(name, options.clone(), self.declarations.get(name).cloned().unwrap_or_default());
        }
        registry
    }

    pub fn uses_celery_pool(&self) -> bool {
        self.main.uses_celery_pool
    }

    /// Identifies the app on its broker.
    pub fn app_id(&self) -> String {
        celeriac_beat::app_id(&self.main.app_name, self.text("task_default_queue").unwrap_or_default())
    }

    /// Sample log records as `(level, time, message, line)`, where `line` is what Python writes for the record. The
    /// messenger compares its own formatting with them.
    pub fn log_samples(&self) -> &[(i64, f64, String, String)] {
        &self.log_samples
    }

    /// Whether the worker is a test worker, which runs inside the process of the app's tests.
    pub fn is_embedded(&self) -> bool {
        self.main.is_embedded
    }

    /// `--purge`.
    pub fn purges(&self) -> bool {
        self.main.purge
    }

    /// Whether `--no-color` or `worker_log_color` turns colours off.
    pub fn is_colourless(&self) -> bool {
        self.main.no_color || self.flag("worker_log_color") == Some(false)
    }

    pub fn is_celery_5_7(&self) -> bool {
        self.is_5_7("celery")
    }

    fn is_5_7(&self, package: &str) -> bool {
        let mut numbers = self.version(package).split('.').map_while(|number| number.parse::<u32>().ok());
        (numbers.next(), numbers.next()) >= (Some(5), Some(7))
    }

    /// Facts about the installed Celery that change the worker's behaviour.
    pub fn installed(&self) -> InstalledCelery {
        InstalledCelery {
            exists: true,
            is_5_7: self.is_celery_5_7(),
            has_old_kombu: !self.is_5_7("kombu"),
            retries_forever: self
                .conf
                .get("task_publish_retry_policy")
                .and_then(Value::as_map)
                .is_some_and(|policy| policy.get("max_retries") == Some(&Value::Null)),
            broadcasts: self.broadcasts.clone(),
            aliases: self.aliases.clone(),
        }
    }

    /// Whether the messenger can tell that this broker has the messages that a task has sent
    /// (`python/celeriac/messenger/sends.py`). On AMQP that takes publisher confirms. Unless the app sets
    /// `confirm_publish`, these are on with `holds_writes`, the cure that holds results while their store is away.
    pub fn confirms_sends(&self, broker: &dyn Transport, holds_writes: bool) -> bool {
        let options = self.conf.get("broker_transport_options").and_then(Value::as_map);
        match broker.quirks() {
            quirks if self.uses_celery_pool() => quirks.celery_confirms_sends,
            quirks if quirks.speaks_amqp => options
                .and_then(|options| options.get("confirm_publish"))
                .map_or(holds_writes, Value::is_true),
            quirks => !quirks.kombu_sends_in_background,
        }
    }

    /// Whether the app's kombu leaves a rejected message with this broker, which then delivers it again.
    pub fn keeps_rejected(&self, broker: &dyn Transport) -> bool {
        let kombu = kombu::Version::read(self.version("kombu"));
        broker.quirks().kombu_keeps_rejected || kombu.keeps_rejected(broker.name())
    }

    fn version(&self, package: &str) -> &str {
        self.versions.get(package).map(String::as_str).unwrap_or_default()
    }

    pub fn seconds(&self, setting: &str) -> Result<Option<Duration>, ReportError> {
        Fields::new("conf", &self.conf).seconds(setting)
    }

    /// Whether the app gives a setting a value.
    pub fn has(&self, setting: &str) -> bool {
        self.conf.get(setting).is_some_and(|value| !value.is_null())
    }

    pub fn value(&self, setting: &str) -> Option<&Value> {
        self.conf.get(setting)
    }

    pub fn flag(&self, setting: &str) -> Option<bool> {
        self.conf.get(setting).and_then(Value::as_bool)
    }

    pub fn text(&self, setting: &str) -> Option<&str> {
        self.conf.get(setting).and_then(Value::as_str)
    }
}
