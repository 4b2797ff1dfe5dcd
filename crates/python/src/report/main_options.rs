//! What the main process reports besides the options that Celery's worker has as attributes.

use std::collections::HashSet;
use std::time::Duration;

use celeriac_protocol::Value;

use super::error::ReportError;
use super::fields::Fields;

/// The part `main` of the report.
#[derive(Debug, Clone, Default)]
pub(crate) struct MainOptions {
    pub app_name: String,
    pub without_gossip: bool,
    pub without_mingle: bool,
    pub without_heartbeat: bool,
    pub heartbeat_interval: Option<Duration>,
    /// Whether this is a test worker, which runs inside the process of the app's tests.
    pub is_embedded: bool,
    pub purge: bool,
    pub no_color: bool,
    /// Whether Celery's own pool, or the app's, runs the tasks.
    pub uses_celery_pool: bool,
    /// The tasks that have a strategy of their own.
    pub own_strategies: HashSet<String>,
    /// The content type of events, if only the app has their serializer.
    pub event_content_type: Option<String>,
    /// Whether the app has replaced kombu's JSON decoder by one that cannot read plain JSON, such as a decrypting one.
    pub replaces_json: bool,
}

impl MainOptions {
    pub(super) fn read(value: &Value) -> Result<Self, ReportError> {
        let Some(map) = value.as_map() else { return Ok(MainOptions::default()) };
        let options = Fields::new("conf", map);
        let heartbeat_interval = match options.value("heartbeat_interval").as_f64() {
            Some(seconds) if seconds > 0.0 => options.seconds("heartbeat_interval")?,
            _ => None,
        };
        Ok(MainOptions {
            app_name: options.text("app_name").unwrap_or_default(),
            without_gossip: options.truth("without_gossip"),
            without_mingle: options.truth("without_mingle"),
            without_heartbeat: options.truth("without_heartbeat"),
            heartbeat_interval,
            is_embedded: options.truth("is_embedded"),
            purge: options.truth("purge"),
            no_color: options.truth("no_color"),
            uses_celery_pool: options.truth("uses_celery_pool"),
            own_strategies: options.texts("own_strategies").into_iter().collect(),
            event_content_type: options.text("event_content_type"),
            replaces_json: options.truth("replaces_json"),
        })
    }
}
