//! Converts a connection, as kombu has resolved it, to a URL with parameters.

use std::collections::HashSet;
use std::fmt;

use celeriac_broker::BrokerUrl;
use celeriac_protocol::Value;

use super::cloud_options::{CloudOptions, PUBSUB, SQS};
use super::error::ReportError;
use super::fields::{Fields, shown};

/// The URLs of a broker. They contain passwords, which `Debug` hides.
#[derive(Clone, PartialEq, Eq)]
pub struct Broker {
    /// The URL, with all options as parameters: `heartbeat`, `connection_timeout`, and those of TLS.
    pub url: String,
    /// The URLs to fail over to, in order.
    pub alternatives: Vec<String>,
    /// Settings that this worker does not support, one line each.
    pub unsupported: Vec<String>,
}

/// The parameter that names the credential provider of an address.
const PROVIDER: &str = "python_credentials";

impl Broker {
    pub(crate) fn read(connection: &Fields<'_>, conf: &Fields<'_>) -> Result<Self, ReportError> {
        let mut unsupported = Vec::new();
        let mut url = complete_url(connection, conf, &mut unsupported)?;
        let mut alternatives = Vec::new();
        for other in connection.list("alternates") {
            alternatives.push(complete_url(&Fields::of("broker_url", other)?, conf, &mut unsupported)?);
        }
        // All addresses have the same options.
        let mut seen = HashSet::new();
        unsupported.retain(|line| seen.insert(line.clone()));
        if url.starts_with("sentinel:") {
            // As in kombu, all sentinels watch the same master.
            for other in std::mem::take(&mut alternatives) {
                if other.starts_with("sentinel:") {
                    url = format!("{url};{other}");
                }
            }
        }
        Ok(Broker { url, alternatives, unsupported })
    }

    /// Whether a queue without a type may differ from a classic one.
    pub(crate) fn has_queue_types(&self) -> bool {
        self.url.starts_with("amqp") || self.url.starts_with("pyamqp") || self.url.starts_with("librabbitmq")
    }

    /// The name of the app's credential provider for one of the [`urls`](Self::urls), if it has one. The main process
    /// asks the provider by this name (`ask_provider` in `python/celeriac/report`).
    pub fn credential_provider(url: &str) -> Option<String> {
        // Of several sentinels the first has the credentials. A semicolon within a URL is escaped.
        let url = BrokerUrl::parse(url.split(';').next()?).ok()?;
        url.parameter(PROVIDER).map(str::to_owned)
    }

    /// All URLs, in order.
    pub fn urls(&self) -> impl Iterator<Item = &str> {
        std::iter::once(&self.url).chain(&self.alternatives).map(String::as_str)
    }
}

/// The URL of one address, with its options as parameters.
fn complete_url(
    connection: &Fields<'_>,
    conf: &Fields<'_>,
    unsupported: &mut Vec<String>,
) -> Result<String, ReportError> {
    let url = connection.text("url").ok_or_else(|| conf.wrong("broker_url", "it is missing"))?;
    let scheme = url.split(':').next().unwrap_or_default();
    let parameters = match scheme {
        "amqp" | "amqps" | "pyamqp" | "librabbitmq" => amqp(connection, conf)?,
        "redis" | "rediss" | "redis+socket" | "sentinel" => {
            redis(connection, scheme == "sentinel", unsupported)?
        }
        "sqs" | "SQS" => cloud(connection, &SQS, unsupported),
        "gcpubsub" => cloud(connection, &PUBSUB, unsupported),
        _ => Parameters::default(),
    };
    Ok(parameters.complete(&url))
}

fn amqp(connection: &Fields<'_>, conf: &Fields<'_>) -> Result<Parameters, ReportError> {
    let mut parameters = Parameters { tls: connection.truth("ssl"), ..Parameters::default() };
    // As in Celery's worker, the heartbeat in the URL takes precedence over the setting.
    let own = connection.named("broker_url").seconds("heartbeat")?.filter(|heartbeat| !heartbeat.is_zero());
    let heartbeat = own.map_or_else(|| conf.seconds("broker_heartbeat"), |own| Ok(Some(own)))?;
    parameters.add("heartbeat", heartbeat.unwrap_or_default().as_secs());
    let timeout = connection.seconds("connect_timeout");
    if let Some(timeout) = timeout.map_err(|error| conf.wrong("broker_connection_timeout", error.reason))? {
        parameters.add("connection_timeout", timeout.as_millis());
    }
    match connection.text("login_method").as_deref() {
        None | Some("PLAIN") => {}
        Some(method @ ("AMQPLAIN" | "EXTERNAL")) => parameters.add("auth_mechanism", method.to_lowercase()),
        Some(method) => {
            let reason = format!("expected PLAIN, AMQPLAIN or EXTERNAL, not {method}");
            return Err(conf.wrong("broker_login_method", reason));
        }
    }
    parameters.add_tls("", connection.value("ssl"))?;
    Ok(parameters)
}

fn cloud(connection: &Fields<'_>, known: &CloudOptions, unsupported: &mut Vec<String>) -> Parameters {
    Parameters { pairs: known.parameters(connection.value("options"), unsupported), ..Parameters::default() }
}

/// `broker_transport_options` that the Redis transport takes as they are (`celeriac_redis::Options`).
const REDIS: [&str; 15] = [
    "client_name",
    "fanout_patterns",
    "fanout_prefix",
    "global_keyprefix",
    "priority_steps",
    "queue_order_strategy",
    "sep",
    "socket_connect_timeout",
    "socket_timeout",
    "unacked_index_key",
    "unacked_key",
    "unacked_mutex_expire",
    "unacked_mutex_key",
    "unacked_restore_limit",
    "visibility_timeout",
];

/// `broker_transport_options` that are not needed: there is one socket, which is monitored all the time.
const REDIS_IDLE: [&str; 9] = [
    "health_check_interval",
    "max_connections",
    "polling_interval",
    "reauth_check_interval",
    "retry_on_timeout",
    "socket_keepalive",
    "socket_keepalive_options",
    "unacked_restore_interval",
    "unacked_restore_throttle",
];

/// `broker_transport_options` for sentinels.
const SENTINEL: [&str; 3] = ["master_name", "min_other_sentinels", "sentinel_fanout_compat"];

fn redis(
    connection: &Fields<'_>,
    has_sentinels: bool,
    unsupported: &mut Vec<String>,
) -> Result<Parameters, ReportError> {
    let mut parameters =
        Parameters { tls: connection.truth("ssl"), keeps_own: true, ..Parameters::default() };
    if let Some(options) = connection.value("options").as_map() {
        for (name, value) in options.iter() {
            if value.is_null() {
                continue;
            }
            let of_sentinels = SENTINEL.iter().filter(|_| has_sentinels);
            if let Some(name) = REDIS.iter().chain(of_sentinels).find(|known| **known == name) {
                parameters.add(name, text(name, value)?);
            } else if name == "sentinel_kwargs" && has_sentinels {
                sentinel_kwargs(value, &mut parameters, unsupported)?;
            } else if !(REDIS_IDLE.contains(&name) || name == "ack_emulation" && value.is_true()) {
                unsupported.push(format!("broker_transport_options: {name} has no effect on Redis"));
            }
        }
    }
    if has_sentinels && parameters.tls {
        parameters.add("ssl", true);
    }
    parameters.add_tls("", connection.value("ssl"))?;
    if let Some(name) = connection.text("credential_provider") {
        parameters.add(PROVIDER, name);
    }
    Ok(parameters)
}

/// How to connect to the sentinels themselves.
fn sentinel_kwargs(
    value: &Value,
    parameters: &mut Parameters,
    unsupported: &mut Vec<String>,
) -> Result<(), ReportError> {
    let options = value.as_map().into_iter().flat_map(|options| options.iter());
    for (name, value) in options.filter(|(_, value)| !value.is_null()) {
        match name {
            "username" | "password" => parameters.add(&format!("sentinel_{name}"), text(name, value)?),
            "ssl" => {
                parameters.add("sentinel_ssl", true);
                parameters.add_tls("sentinel_", value)?;
            }
            // One timeout covers all requests on the way to the master.
            _ if name.starts_with("socket_") => {}
            _ => {
                unsupported.push(format!("broker_transport_options: {name} in sentinel_kwargs has no effect"))
            }
        }
    }
    Ok(())
}

/// An option as the text of a parameter.
fn text(name: &str, value: &Value) -> Result<String, ReportError> {
    let text = match value {
        Value::String(text) => Some(text.clone()),
        Value::Bytes(bytes) => String::from_utf8(bytes.clone()).ok(),
        Value::Bool(truth) => Some(truth.to_string()),
        Value::Int(number) => Some(number.to_string()),
        Value::Float(number) => Some(number.to_string()),
        Value::List(items) if !items.is_empty() => {
            let items = items.iter().map(|item| item.as_i64().map(|item| item.to_string()));
            items.collect::<Option<Vec<_>>>().map(|items| items.join(","))
        }
        _ => None,
    };
    let shown = || if name.ends_with("password") { value.type_name().to_owned() } else { shown(value) };
    text.ok_or_else(|| ReportError {
        name: format!("broker_transport_options: {name}"),
        reason: format!("expected text, a number or a list of integers, not {}", shown()),
    })
}

#[derive(Default)]
struct Parameters {
    tls: bool,
    /// Keep the parameters that the URL has.
    keeps_own: bool,
    pairs: Vec<(String, String)>,
}

impl Parameters {
    fn add(&mut self, name: &str, value: impl ToString) {
        self.pairs.push((name.to_owned(), value.to_string()));
    }

    /// Adds the parameters of TLS, which Python has resolved for this app. A list repeats one.
    fn add_tls(&mut self, prefix: &str, tls: &Value) -> Result<(), ReportError> {
        let Ok(tls) = Fields::of("ssl", tls) else { return Ok(()) };
        for (name, value) in tls.entries() {
            for value in value.as_list().unwrap_or(std::slice::from_ref(value)) {
                if !value.is_null() {
                    self.add(&format!("{prefix}{name}"), text(name, value)?);
                }
            }
        }
        Ok(())
    }

    fn complete(&self, url: &str) -> String {
        let (scheme, rest) = url.split_once(':').unwrap_or(("", url));
        let scheme = match scheme {
            "redis" if self.tls => "rediss",
            scheme if !self.tls || self.keeps_own => scheme,
            _ => "amqps",
        };
        // kombu has read the parameters of the URL already.
        let is_read = !self.pairs.is_empty() && !self.keeps_own;
        let rest = if is_read { rest.split('?').next().unwrap_or(rest) } else { rest };
        let pairs = self.pairs.iter().map(|(name, value)| format!("{}={}", escape(name), escape(value)));
        let pairs = pairs.collect::<Vec<_>>().join("&");
        let mark = match (pairs.is_empty(), rest.contains('?')) {
            (true, _) => "",
            (false, true) => "&",
            (false, false) => "?",
        };
        format!("{scheme}:{rest}{mark}{pairs}")
    }
}

fn escape(text: &str) -> String {
    let byte = |byte: u8| match byte {
        b'A'..=b'Z' | b'a'..=b'z' | b'0'..=b'9' | b'-' | b'.' | b'_' | b'~' | b'/' => {
            char::from(byte).to_string()
        }
        other => format!("%{other:02X}"),
    };
    text.bytes().map(byte).collect()
}

impl fmt::Debug for Broker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&celeriac_broker::url::sanitize(&self.url, "**"))
    }
}
