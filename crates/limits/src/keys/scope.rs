//! The scope of a unique key: a call is a duplicate only of calls of the same app and task, with the same headers.
//!
//! A tenant often travels in a header. So a header counts unless it is known to vary between equal calls. That is the safer
//! mistake: an unknown header that varies lets a duplicate run, whereas a tenant that is overlooked loses its call.

use std::collections::BTreeMap;

use celeriac_protocol::{Map, Value};

use super::text::{Key, quoted};

/// The headers that vary between equal calls. They are written in lower case, with `-` for `_`, and without the prefix
/// `x-`. A final `*` matches any rest.
const VARYING: &[&str] = &[
    // Celery, its schedulers, celeriac and the brokers
    "acquired-count",
    "celeriac-*",
    "compression",
    "death",
    "delay",
    "delivery-count",
    "first-death-*",
    "last-death-*",
    "periodic-task-name",
    "received-from",
    "redelivered",
    "stream-offset",
    // tracing
    "amzn-trace-id",
    "b3",
    "b3-*",
    "cloud-trace-context",
    "datadog-*",
    "elastic-apm-traceparent",
    "elasticapm",
    "newrelic*",
    "sentry-*",
    "span-id",
    "trace-id",
    "traceparent",
    "tracestate",
    "uber-trace-id",
    // request ids
    "--django-structlog--",
    "correlation-id",
    "request-id",
    // times
    "enqueued-at",
    "published-at",
    "sent-at",
    "timestamp",
    "timestamp-in-ms",
];

/// The options that widen or narrow the scope of a unique key.
#[derive(Debug)]
pub(super) struct Scope {
    /// `unique_group`. Tasks with the same one drop each other's calls.
    pub group: Option<String>,
    /// `unique_headers`, the only ones that count.
    pub headers: Option<Vec<String>>,
}

impl Scope {
    /// The headers that go into a call's unique key: those that `unique_headers` names, or else all that do not vary.
    pub(super) fn counted<'a>(&self, all: &[&'a Map]) -> BTreeMap<&'a str, Value> {
        let all = all.iter().flat_map(|headers| headers.iter()).filter(|(_, value)| !value.is_null());
        match &self.headers {
            Some(names) => all
                .filter(|(name, _)| names.iter().any(|own| own == name))
                .map(|(name, value)| (name, value.clone()))
                .collect(),
            None => all.filter_map(|(name, value)| Some((name, steady_part(name, value)?))).collect(),
        }
    }

    pub(super) fn hash(
        &self,
        app: &str,
        task: &str,
        headers: &BTreeMap<&str, Value>,
    ) -> Result<String, String> {
        let mut key = Key::default();
        key.push(quoted(app) + &quoted(self.group.as_deref().unwrap_or(task)));
        key.list(headers.iter().map(|(name, value)| (Some((*name).into()), value.into())), "=")?;
        Ok(key.hash().chars().take(16).collect())
    }
}

/// A header's value without the parts that are known to vary; `None` if nothing is left.
fn steady_part(name: &str, value: &Value) -> Option<Value> {
    match (name, value) {
        _ if varies(name) => None,
        // Sentry and Datadog also nest their headers in a header named `headers`.
        ("headers", Value::Map(inner)) => {
            let steady = |(name, value): (&str, _)| Some((name.to_owned(), steady_part(name, value)?));
            Some(inner.iter().filter_map(steady).collect::<Map>())
                .filter(|rest| !rest.is_empty())
                .map(Value::from)
        }
        // The baggage of a trace may name the tenant.
        ("baggage", Value::String(members)) => {
            let is_steady =
                |member: &&str| member.split_once('=').is_some_and(|(name, _)| !varies(name.trim()));
            let steady: Vec<_> = members.split(',').filter(is_steady).map(str::trim).collect();
            (!steady.is_empty()).then(|| steady.join(",").into())
        }
        _ => Some(value.clone()),
    }
}

fn varies(header: &str) -> bool {
    let name = header.to_ascii_lowercase().replace('_', "-");
    let name = name.strip_prefix("x-").unwrap_or(&name);
    VARYING
        .iter()
        .any(|known| known.strip_suffix('*').map_or(*known == name, |start| name.starts_with(start)))
}
