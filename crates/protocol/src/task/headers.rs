use chrono::{DateTime, Utc};

use super::error::{TaskError, invalid};
use super::unfit;
use crate::{Map, Value, time};

/// The headers of a task message: everything about a call except its arguments.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct TaskHeaders {
    /// The sender's language; Celery always sends `py`.
    pub lang: String,
    /// The task's name.
    pub task: String,
    /// The task's id, usually a UUID.
    pub id: String,
    /// A name that logs and monitors show instead of the task's.
    pub shadow: Option<String>,
    /// The earliest time to run the task.
    pub eta: Option<DateTime<Utc>>,
    /// The latest time to run the task.
    pub expires: Option<DateTime<Utc>>,
    /// The id of the task's group.
    pub group: Option<String>,
    /// Its position in the group.
    pub group_index: Option<i64>,
    /// The number of retries so far.
    pub retries: u32,
    /// The hard time limit in seconds.
    pub time_limit: Option<f64>,
    /// The soft time limit in seconds.
    pub soft_time_limit: Option<f64>,
    /// Whether the hard and the soft limit were received as floats with a whole value. Python writes these as
    /// `1.0`, and an integer as `1`.
    pub float_limits: [bool; 2],
    /// The first task of the workflow.
    pub root_id: Option<String>,
    /// The task that sent this one.
    pub parent_id: Option<String>,
    /// Python's `repr` of the positional arguments, for logs and monitors only.
    pub argsrepr: Option<String>,
    /// Python's `repr` of the keyword arguments.
    pub kwargsrepr: Option<String>,
    /// The process that sent it, for example `gen123@host`.
    pub origin: Option<String>,
    /// Whether the caller does not want the result to be stored.
    pub ignore_result: bool,
    /// Whether the caller did not set `ignore_result`. In Celery 5.7, the task's own setting then decides.
    pub ignore_result_unsaid: bool,
    /// The depth of nested calls of `Task.replace`.
    pub replaced_task_nesting: u32,
    /// The names of the stamps. Without stamps, Celery sends `None` or an empty list.
    pub stamped_headers: Option<Vec<String>>,
    /// The stamps.
    pub stamps: Map,
    /// All other headers, unchanged: those that the caller has added. The reserved name `celeriac_originals` keeps the
    /// values of mistyped headers for [`into_map`](Self::into_map).
    pub other: Map,
}

impl TaskHeaders {
    /// The headers of a new call.
    pub fn new(task: impl Into<String>, id: impl Into<String>) -> Self {
        let id = id.into();
        TaskHeaders {
            lang: "py".to_owned(),
            task: task.into(),
            root_id: Some(id.clone()),
            id,
            ..TaskHeaders::default()
        }
    }

    /// The name for logs and monitors: the shadow, if there is one.
    pub fn name(&self) -> &str {
        self.shadow.as_deref().unwrap_or(&self.task)
    }

    /// Reads the headers of protocol 2. Celery accepts values of the wrong type, such as a number for an id. The field
    /// then gets a converted value, and [`into_map`](Self::into_map) returns the original unless the field has changed.
    ///
    /// # Errors
    /// When a required field is absent, or the name, the id or a time is unusable.
    pub fn from_map(map: Map) -> Result<Self, TaskError> {
        let mut headers = TaskHeaders { ignore_result_unsaid: true, ..TaskHeaders::default() };
        let mut other = Vec::new();
        let mut originals = Map::new();
        for (key, mut value) in map {
            if let Some(nearest) = unfit::nearest(&key, &value) {
                originals.insert(key.clone(), std::mem::replace(&mut value, nearest));
            }
            match key.as_ref() {
                "lang" => headers.lang = text("lang", value)?.unwrap_or_default(),
                "task" => headers.task = text("task", value)?.unwrap_or_default(),
                "id" => headers.id = text("id", value)?.unwrap_or_default(),
                "shadow" => headers.shadow = text("shadow", value)?.filter(|shadow| !shadow.is_empty()),
                "eta" => headers.eta = moment("eta", value)?,
                "expires" => headers.expires = moment("expires", value)?,
                "group" => headers.group = text("group", value)?,
                "group_index" => headers.group_index = integer("group_index", value)?,
                "retries" => headers.retries = count("retries", value)?,
                "timelimit" => {
                    headers.float_limits = whole_floats(&value);
                    (headers.time_limit, headers.soft_time_limit) = limits(value)?;
                }
                "root_id" => headers.root_id = text("root_id", value)?,
                "parent_id" => headers.parent_id = text("parent_id", value)?,
                "argsrepr" => headers.argsrepr = text("argsrepr", value)?,
                "kwargsrepr" => headers.kwargsrepr = text("kwargsrepr", value)?,
                "origin" => headers.origin = text("origin", value)?,
                "ignore_result" => {
                    (headers.ignore_result, headers.ignore_result_unsaid) = match value {
                        Value::Null => (false, true),
                        value => (value.is_true(), false),
                    }
                }
                "replaced_task_nesting" => {
                    headers.replaced_task_nesting = count("replaced_task_nesting", value)?;
                }
                "stamped_headers" => headers.stamped_headers = names(value)?,
                "stamps" => {
                    headers.stamps = match value {
                        Value::Map(stamps) => stamps,
                        value if !value.is_true() => Map::new(),
                        value => return Err(invalid("stamps", "dict", &value)),
                    }
                }
                // A sender must not set the reserved header.
                unfit::ORIGINALS => {}
                _ => other.push((key, value)),
            }
        }
        headers.other = other.into_iter().collect();
        if headers.task.is_empty() {
            return Err(TaskError::Invalid("the task's name is empty".to_owned()));
        }
        if headers.id.is_empty() {
            return Err(TaskError::Invalid(format!("task {} has no id", headers.task)));
        }
        if !originals.is_empty() {
            let kept = unfit::keep(originals, headers.clone().into_map());
            headers.other.insert(unfit::ORIGINALS, kept);
        }
        Ok(headers)
    }

    /// The headers of protocol 2, in Celery's order.
    pub fn into_map(mut self) -> Map {
        let kept = self.other.remove(unfit::ORIGINALS);
        let iso = |time: Option<DateTime<Utc>>| Value::from(time.map(time::iso));
        let names = |names: Vec<String>| Value::List(names.into_iter().map(Value::from).collect());
        let [hard, soft] = self.float_limits;
        let entries = [
            ("lang", Value::from(self.lang)),
            ("task", self.task.into()),
            ("id", self.id.into()),
            ("shadow", self.shadow.into()),
            ("eta", iso(self.eta)),
            ("expires", iso(self.expires)),
            ("group", self.group.into()),
            ("group_index", self.group_index.into()),
            ("retries", self.retries.into()),
            ("timelimit", Value::List(vec![limit(self.time_limit, hard), limit(self.soft_time_limit, soft)])),
            ("root_id", self.root_id.into()),
            ("parent_id", self.parent_id.into()),
            ("argsrepr", self.argsrepr.into()),
            ("kwargsrepr", self.kwargsrepr.into()),
            ("origin", self.origin.into()),
            ("ignore_result", (!self.ignore_result_unsaid).then_some(self.ignore_result).into()),
            ("replaced_task_nesting", self.replaced_task_nesting.into()),
            ("stamped_headers", self.stamped_headers.map(names).into()),
            ("stamps", self.stamps.into()),
        ];
        let mut map = entries.into_iter().map(|(key, value)| (key.into(), value)).chain(self.other).collect();
        if let Some(Value::Map(kept)) = kept {
            unfit::restore(kept, &mut map);
        }
        map
    }
}

// Where Python sends None, clients in other languages may send "", 0, false or []. All of these are false in Python.

fn text(field: &str, value: Value) -> Result<Option<String>, TaskError> {
    match value {
        Value::String(text) => Ok(Some(text)),
        value if !value.is_true() => Ok(None),
        value => Err(invalid(field, "str", &value)),
    }
}

fn integer(field: &str, value: Value) -> Result<Option<i64>, TaskError> {
    match value {
        Value::Int(number) => Ok(Some(number)),
        // JavaScript clients may send an integer as a float. Below 1e15, a float holds every integer exactly.
        Value::Float(number) if number.fract() == 0.0 && number.abs() < 1e15 => Ok(Some(number as i64)),
        value if !value.is_true() => Ok(None),
        value => Err(invalid(field, "int", &value)),
    }
}

fn count(field: &str, value: Value) -> Result<u32, TaskError> {
    let number = integer(field, value)?.unwrap_or(0);
    u32::try_from(number).map_err(|_| TaskError::Invalid(format!("{field} is out of range: {number}")))
}

fn moment(field: &str, value: Value) -> Result<Option<DateTime<Utc>>, TaskError> {
    match value {
        value if !value.is_true() => Ok(None),
        Value::String(text) | Value::DateTime(text) => time::parse(&text)
            .map(Some)
            .ok_or_else(|| TaskError::Invalid(format!("invalid {field} value {text:?}"))),
        value => Err(invalid(field, "an ISO 8601 time", &value)),
    }
}

/// Reads `timelimit`, which is `[hard, soft]` in seconds. Zero means no limit.
fn limits(value: Value) -> Result<(Option<f64>, Option<f64>), TaskError> {
    let seconds = |value: &Value| match value {
        Value::Null => Ok(None),
        value => match value.as_f64() {
            Some(seconds) if seconds.is_finite() && seconds >= 0.0 => Ok((seconds > 0.0).then_some(seconds)),
            Some(seconds) => Err(TaskError::Invalid(format!("timelimit is out of range: {seconds}"))),
            None => Err(invalid("timelimit", "two numbers", value)),
        },
    };
    match value.as_list() {
        _ if !value.is_true() => Ok((None, None)),
        Some([hard, soft]) => Ok((seconds(hard)?, seconds(soft)?)),
        _ => Err(invalid("timelimit", "[hard, soft]", &value)),
    }
}

fn whole_floats(limits: &Value) -> [bool; 2] {
    let is_float = |limit: &Value| matches!(limit, Value::Float(limit) if limit.fract() == 0.0);
    match limits.as_list() {
        Some([hard, soft]) => [is_float(hard), is_float(soft)],
        _ => [false; 2],
    }
}

/// Writes whole seconds as an integer, as Celery's users do, unless they were received as a float.
fn limit(seconds: Option<f64>, is_float: bool) -> Value {
    match seconds {
        None => Value::Null,
        Some(seconds) if !is_float && seconds.fract() == 0.0 && seconds < 1e15 => Value::Int(seconds as i64),
        Some(seconds) => Value::Float(seconds),
    }
}

fn names(value: Value) -> Result<Option<Vec<String>>, TaskError> {
    match value {
        Value::List(items) => items
            .into_iter()
            .map(|item| match item {
                Value::String(name) => Ok(name),
                item => Err(invalid("stamped_headers", "a list of str", &item)),
            })
            .collect::<Result<_, _>>()
            .map(Some),
        value if !value.is_true() => Ok(None),
        value => Err(invalid("stamped_headers", "list", &value)),
    }
}
