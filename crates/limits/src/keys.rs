//! Reads the limit options of a task, and makes the keys of its calls. Calls with the same key share a concurrency
//! limit, a rate, or the lock of a unique task. Python and Rust tasks both get their keys here.

mod arguments;
mod scope;
mod template;
#[cfg(test)]
mod tests;
mod text;

use celeriac_protocol::outline::Part;
use celeriac_protocol::{Map, Value, repr};
use serde::Serialize;

use self::arguments::Arguments;
pub use self::arguments::{Parameter, Parameters};
use self::scope::Scope;
use self::template::Template;
pub use self::text::OBJECT;

/// The longest time between two starts, in seconds. Redis's scripts keep 14 digits of its microseconds.
const MAX_INTERVAL: f64 = 3.0 * 365.0 * 86_400.0;

/// Precedes the hash of the app, the task and the headers at the end of a unique key.
pub const SCOPE: char = '#';

/// The options of a task as its program has them.
#[derive(Debug, Clone, Default)]
pub struct Options {
    /// `concurrency_limit` and the others, by name.
    pub values: Map,
    pub parameters: Parameters,
}

#[derive(Debug)]
pub struct Limits {
    concurrency: Option<(u32, Template)>,
    /// The microseconds between two starts.
    rate: Option<(u64, Template)>,
    unique: Option<Unique>,
    task: String,
    parameters: Parameters,
}

#[derive(Debug)]
struct Unique {
    until_started: bool,
    period: f64,
    /// `None` stands for the task's name and all arguments.
    key: Option<Template>,
    scope: Scope,
}

#[derive(Debug, Clone, PartialEq, Default, Serialize)]
pub struct Keys {
    /// The lane in which it waits.
    pub lane: String,
    /// Its rate key. A task without a rate has the default one, because a deploy may give it a rate.
    pub rate: String,
    /// Its unique key; empty for none.
    pub unique: String,
    /// Whether it gives up its unique key when it starts.
    pub until_started: bool,
    /// For how many seconds from its start it drops calls, unless it fails.
    pub period: f64,
}

impl Keys {
    /// The default keys, which depend only on the queue and the name of the task.
    pub fn of_source(queue: &str, task: &str) -> Self {
        let mut name = text::Key::default();
        name.push(task);
        Keys {
            lane: format!("queue:{queue}:{task}"),
            rate: format!("rate:{}", name.shortened()),
            ..Keys::default()
        }
    }
}

impl Limits {
    /// Reads the options; `None` if they set no limit. `per_second` is the value of `global_rate_limit`.
    ///
    /// # Errors
    /// The name of an invalid option, and what is wrong with it.
    pub fn new(task: &str, options: Options, per_second: Option<f64>) -> Result<Option<Self>, String> {
        let Options { values, parameters } = options;
        let value = |name| values.get(name).unwrap_or(&Value::Null);
        let wrong = |name, expected| format!("{name}: expected {expected}, not {}", shown(value(name)));
        let template = |name| match value(name) {
            Value::Null => Ok(None),
            Value::String(text) if !text.is_empty() => Template::parse(name, text, &parameters)
                .map(Some)
                .map_err(|reason| format!("{name} {text:?}: {reason}")),
            _ => Err(wrong(name, "a template such as 'crm:{account}'")),
        };
        let key = |name| Ok::<_, String>(template(name)?.unwrap_or_else(|| Template::literal(name, task)));
        let concurrency = match value("concurrency_limit") {
            Value::Null => None,
            limit => {
                let number = limit.as_i64().or_else(|| limit.as_str()?.trim().parse().ok());
                let limit = number.and_then(|number| u32::try_from(number).ok()).filter(|limit| *limit > 0);
                let limit = limit.ok_or_else(|| wrong("concurrency_limit", "a whole number from 1"))?;
                Some((limit, key("concurrency_key")?))
            }
        };
        let interval = per_second.map(|rate| ((1.0 / rate).min(MAX_INTERVAL) * 1e6).ceil().max(1.0) as u64);
        let rate = interval.map(|interval| key("global_rate_key").map(|key| (interval, key))).transpose()?;
        // `None` if the task is not unique. The other `unique_*` options are only read if it is.
        let until_started = match (value("unique"), value("unique").as_str()) {
            (Value::Null | Value::Bool(false), _) => None,
            (Value::Bool(true), _) | (_, Some("until_finished")) => Some(false),
            (_, Some("until_started")) => Some(true),
            _ => return Err(wrong("unique", "True, 'until_started' or 'until_finished'")),
        };
        let period = || match value("unique_period") {
            Value::Null => Ok(0.0),
            period => (period.as_f64().or_else(|| period.as_str()?.trim().parse().ok()))
                .filter(|seconds| (0.0..=MAX_INTERVAL).contains(seconds))
                .ok_or_else(|| wrong("unique_period", "seconds, up to three years")),
        };
        let group = || match value("unique_group") {
            Value::Null => Ok(None),
            Value::String(name) if !name.is_empty() => Ok(Some(name.clone())),
            _ => Err(wrong("unique_group", "a name")),
        };
        let headers = || match value("unique_headers") {
            Value::Null => Ok(None),
            Value::String(names) => Ok(Some(names.split(',').map(|name| name.trim().to_owned()).collect())),
            names => (names.as_list())
                .and_then(|names| names.iter().map(|name| name.as_str().map(str::to_owned)).collect())
                .map(Some)
                .ok_or_else(|| wrong("unique_headers", "a list of names")),
        };
        let unique = until_started.map(|until_started| {
            let scope = Scope { group: group()?, headers: headers()? };
            Ok::<_, String>(Unique { until_started, period: period()?, key: template("unique_key")?, scope })
        });
        let unique = unique.transpose()?;
        let has_any = concurrency.is_some() || rate.is_some() || unique.is_some();
        Ok(has_any.then(|| Limits { concurrency, rate, unique, task: task.to_owned(), parameters }))
    }

    /// The most tasks of a key that run at once, and the microseconds between two starts; 0 is no limit.
    pub fn numbers(&self) -> (u32, u64) {
        (self.concurrency.as_ref().map_or(0, |limit| limit.0), self.rate.as_ref().map_or(0, |rate| rate.0))
    }

    /// Whether a call keeps its unique key while it waits for its retry.
    pub fn locks_retries(&self) -> bool {
        self.unique.as_ref().is_some_and(|unique| !unique.until_started)
    }

    /// Its `unique_key` with `{}` for each field; `None` if it has a `unique_group`. The worker compares these to find
    /// tasks that have equal templates, but no group by which they would share their keys.
    pub fn ungrouped_unique_shape(&self) -> Option<String> {
        Some(self.unique.as_ref().filter(|unique| unique.scope.group.is_none())?.key.as_ref()?.shape())
    }

    /// The first option that needs a permit for each call. It cannot hold in `map`, `starmap` or `chunks`, where
    /// several calls share one message.
    pub fn option_of_single_calls(&self) -> Option<&'static str> {
        match self {
            Limits { unique: Some(_), .. } => Some("option unique"),
            Limits { rate: Some(_), .. } => Some("global_rate_limit"),
            _ => self.needs_arguments().then_some("concurrency_key"),
        }
    }

    /// Whether the keys depend on the arguments.
    pub fn needs_arguments(&self) -> bool {
        self.concurrency.as_ref().is_some_and(|(_, key)| key.has_fields())
            || self.rate.as_ref().is_some_and(|(_, key)| key.has_fields())
            || self.unique.as_ref().is_some_and(|unique| unique.key.as_ref().is_none_or(Template::has_fields))
    }

    /// The keys of a call in a queue.
    ///
    /// # Errors
    /// Why the call does not fit a template.
    pub fn keys(&self, queue: &str, args: &[Value], kwargs: &Map) -> Result<Keys, String> {
        self.keys_of_parts(queue, (&Value::List(args.to_vec())).into(), (&Value::Map(kwargs.clone())).into())
    }

    /// The same for arguments that may still be encoded. A [`Part`] is such a piece of a message's body.
    ///
    /// # Errors
    /// Also when one that is needed cannot be decoded.
    pub fn keys_of_parts(&self, queue: &str, args: Part<'_>, kwargs: Part<'_>) -> Result<Keys, String> {
        let kwargs = kwargs.entries().into_iter().flatten().collect();
        let arguments = Arguments { parameters: &self.parameters, args, kwargs };
        // The lane is the concurrency key if there is one, else the rate key, else the default.
        let mut keys = Keys::of_source(queue, &self.task);
        if let Some((_, key)) = &self.rate {
            keys.rate = format!("rate:{}", key.render(&arguments)?);
            keys.lane.clone_from(&keys.rate);
        }
        if let Some((_, key)) = &self.concurrency {
            keys.lane = format!("concurrency:{}", key.render(&arguments)?);
        }
        if let Some(Unique { until_started, period, key, scope }) = &self.unique {
            // Only a hash, because arguments may be secret.
            let whole =
                || Ok(format!("{}:{}", scope.group.as_ref().unwrap_or(&self.task), arguments.hash()?));
            keys.unique =
                format!("unique:{}", key.as_ref().map_or_else(whole, |key| key.render(&arguments))?);
            (keys.until_started, keys.period) = (*until_started, *period);
        }
        Ok(keys)
    }

    /// Appends [`SCOPE`] and a hash of the app, the task and the headers to a call's unique key, so that only calls
    /// that agree in these are duplicates. If the task has no `unique_headers`, it returns the names of the headers
    /// that went into the hash, so that the worker can warn of them.
    ///
    /// The concurrency and rate keys stay as they are: tasks and apps may share them, and they never drop a call.
    ///
    /// # Errors
    /// When a header cannot be read.
    pub fn confine<'a>(
        &self,
        keys: &mut Keys,
        app: &str,
        headers: &[&'a Map],
    ) -> Result<Vec<&'a str>, String> {
        let Some(Unique { scope, .. }) = &self.unique else { return Ok(Vec::new()) };
        let counted = scope.counted(headers);
        keys.unique = format!("{}{SCOPE}{}", keys.unique, scope.hash(app, &self.task, &counted)?);
        Ok(counted.into_keys().filter(|_| scope.headers.is_none()).collect())
    }
}

/// An option's value for an error message. A Python object that is no plain value arrives as `{"__repr__": text}`.
fn shown(value: &Value) -> String {
    let marked = value.as_map().and_then(|map| map.get("__repr__")?.as_str());
    marked.map_or_else(|| repr::value(value), str::to_owned)
}
