//! An entry of `task_routes`.

use celeriac_protocol::{Value, to_value};
use serde::{Deserialize, Serialize};

use super::value::SettingValue;

/// An entry of `task_routes`: where the calls of some tasks go, unless a call or its task says so itself.
///
/// As in Celery, the route with a task's exact name applies, or else the first pattern that matches.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[must_use]
pub struct Route {
    pub(crate) tasks: String,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) regex: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) queue: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) exchange: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) routing_key: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) priority: Option<u8>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) serializer: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) compression: Option<String>,
    /// In seconds. Only an exported app has it, for a task's own `expires`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) expires: Option<f64>,
}

impl Route {
    /// A route for the task with this name. A name with `*` is a shell pattern: `mail.*`.
    pub fn new(tasks: impl Into<String>) -> Self {
        Route { tasks: tasks.into(), ..Route::default() }
    }

    /// A route for the tasks whose names start with a match of a regular expression, as with Python's `re.match`.
    pub fn regex(tasks: impl Into<String>) -> Self {
        Route { regex: true, ..Route::new(tasks) }
    }

    /// Sends the calls to this queue.
    pub fn queue(self, queue: impl Into<String>) -> Self {
        Route { queue: Some(queue.into()), ..self }
    }

    /// Sends the calls to this exchange, which must exist, with a routing key.
    pub fn exchange(self, exchange: impl Into<String>, routing_key: impl Into<String>) -> Self {
        Route { exchange: Some(exchange.into()), routing_key: Some(routing_key.into()), ..self }
    }

    /// Sets the priority of the calls.
    pub fn priority(self, priority: u8) -> Self {
        Route { priority: Some(priority), ..self }
    }

    /// Sets the serializer of the calls: `json`, `msgpack` or `yaml`.
    pub fn serializer(self, name: impl Into<String>) -> Self {
        Route { serializer: Some(name.into()), ..self }
    }

    /// Sets the compression of the calls: `zlib` (`gzip`), `bzip2`, `lzma`, `zstd` or `brotli`.
    pub fn compression(self, name: impl Into<String>) -> Self {
        Route { compression: Some(name.into()), ..self }
    }
}

impl SettingValue for Vec<Route> {
    const VALUES: &'static str = "routes";

    fn shown(&self) -> Value {
        to_value(self).unwrap_or(Value::Null)
    }
}
