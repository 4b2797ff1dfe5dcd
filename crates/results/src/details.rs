//! What the view `task` in PostgreSQL shows of a task besides its state (`sql/results/writes.sql`).

use celeriac_protocol::codec::{self, Serializer};
use celeriac_protocol::{Map, TaskHeaders, Value};

/// The details of a task.
#[derive(Debug, Default)]
pub struct Details(Map);

impl Details {
    /// Those that the headers of its message have.
    pub fn of(headers: &TaskHeaders) -> Self {
        let TaskHeaders { task, retries, parent_id, root_id, group, argsrepr, kwargsrepr, .. } = headers;
        let texts = [
            ("parent_id", parent_id),
            ("root_id", root_id),
            ("group", group),
            ("argsrepr", argsrepr),
            ("kwargsrepr", kwargsrepr),
        ];
        let given = texts.into_iter().filter_map(|(name, text)| Some((name, text.as_deref()?.into())));
        Details(Map::from_iter(given)).with("task", task.as_str()).with("retries", *retries)
    }

    /// Adds one.
    pub fn with(mut self, name: &'static str, value: impl Into<Value>) -> Self {
        self.0.insert(name, value);
        self
    }

    /// Their JSON, which is empty if one cannot be encoded.
    pub fn into_json(self) -> Vec<u8> {
        codec::encode(&Value::Map(self.0), Serializer::Json, None).map(|json| json.data.into()).unwrap_or_default()
    }
}
