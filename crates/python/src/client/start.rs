//! What the messenger of the monitor, or of a command like `failed`, learns about the app. It is the first message from
//! `python/celeriac/client/monitor.py`.

use std::collections::HashSet;

use celeriac_beat::app_id;
use celeriac_protocol::Value;
use celeriac_protocol::codec::{Accept, Serializer};
use celeriac_worker::{ProducerSettings, Queues, Settings};

use crate::report::fields::Fields;
use crate::report::settings::{control, events};
use crate::report::{Broker, ReportError, queues};

/// The app of `monitor` or `failed`. It contains passwords, so it does not implement `Debug`.
pub struct MonitorStart {
    /// The command and its arguments.
    pub words: Vec<String>,
    /// The broker of the tasks.
    pub broker: Broker,
    pub control_url: Option<String>,
    pub limits_url: Option<String>,
    /// Whether the app has tasks with limits, or the command is about limits.
    pub needs_limits: bool,
    /// The settings of events and remote control.
    pub settings: Settings,
    /// The app's queues.
    pub producer: ProducerSettings,
    pub schedule_id: String,
    /// Identifies the app, as its workers do.
    pub app_id: String,
    /// The queues that the app defines, or routes its tasks to.
    pub own_queues: Vec<String>,
    /// The queues that its routes name.
    pub routed_queues: Vec<String>,
    /// Whether the app has routes, or other queues than its default one.
    pub names_queues: bool,
    pub tasks: HashSet<String>,
    /// Whether the monitor can read results: the app has a result backend, and that is not `rpc://`.
    pub has_results: bool,
    /// Whether the app has replaced kombu's JSON serializer by one that cannot read plain JSON, as for encryption.
    pub replaces_json: bool,
}

impl MonitorStart {
    /// Reads the message.
    ///
    /// # Errors
    /// When a setting is invalid.
    pub fn read(start: &Value) -> Result<Self, ReportError> {
        let start = Fields::of("app", start)?;
        let (conf, text) = (start.part("conf")?, |name| start.text(name).unwrap_or_default());
        if text("celeriac") != env!("CARGO_PKG_VERSION") {
            return Err(start.wrong(
                "celeriac",
                "the package and the command have different versions; reinstall celeriac",
            ));
        }
        let broker = Broker::read(&start.part("connection")?, &conf)?;
        let accept =
            Accept::new(start.texts("accept")).map_err(|error| conf.wrong("accept_content", error))?;
        // The content type of events, if only the app has their serializer, such as the signing serializer `auth`.
        let own = start.text("event_content_type");
        let mut events = events(&conf, own.as_deref(), &accept)?;
        // If the app refuses JSON, only its own format is accepted, as at the workers. So unsigned events cannot get
        // in.
        if let Some(own) = own.filter(|_| !accept.allows(Serializer::Json.content_type())) {
            events.accept = Accept::new([own]).map_err(|error| conf.wrong("event_serializer", error))?;
        }
        let default = conf.text("task_default_queue").unwrap_or_default();
        let app_id = app_id(&text("main"), &default);
        let schedule_id = start.text("celeriac_beat_name").unwrap_or_else(|| app_id.clone());
        let (_, known) = queues::read(&start.part("queues")?, broker.has_queue_types())?;
        let producer = ProducerSettings {
            queues: Queues { default, known, ..Queues::default() },
            // The app itself makes the messages of new tasks.
            serializer: Serializer::Json,
            compression: None,
            origin: celeriac_worker::settings::origin(),
            max_retries: 3,
            priority: None,
            drops_expired: false,
            keeps_all_revokes: false,
            sent_events: None,
        };
        Ok(MonitorStart {
            words: start.texts("words"),
            limits_url: conf.text("celeriac_limits_url"),
            needs_limits: start.truth("needs_limits"),
            control_url: conf.text("celeriac_control_url"),
            settings: Settings { events, control: control(&conf, &accept)?, ..Settings::default() },
            broker,
            producer,
            schedule_id,
            app_id,
            own_queues: start.texts("own_queues"),
            routed_queues: start.texts("routed_queues"),
            names_queues: start.truth("names_queues"),
            tasks: start.texts("tasks").into_iter().collect(),
            has_results: start.truth("has_results"),
            replaces_json: start.truth("replaces_json"),
        })
    }
}
