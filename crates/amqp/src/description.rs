//! What the rest of celeriac knows about RabbitMQ.

use celeriac_broker::Capabilities;
use celeriac_broker::description::kombu::GLOBAL_QOS;
use celeriac_broker::description::priority_order::{self, HIGHEST_FIRST};
use celeriac_broker::description::{AppSettings, Check, Description, InvalidSetting, Parameters, Quirks};
use celeriac_broker::dial::TcpOptions;
use celeriac_protocol::Value;

/// What precedes the name of a client property in a URL.
pub(crate) const CLIENT_PROPERTY: &str = "client_properties.";

/// RabbitMQ's schemes, features and quirks. Other servers of AMQP 0.9.1 count as RabbitMQ. The types [`Capabilities`]
/// and [`Quirks`] explain each flag.
pub static DESCRIPTION: Description = Description {
    title: "RabbitMQ",
    schemes: &["amqp", "pyamqp", "librabbitmq", "amqps"],
    urls: if cfg!(feature = "tls") { &["amqp://", "amqps://"] } else { &["amqp://"] },
    capabilities: Capabilities {
        priorities: true,
        expiry: true,
        dead_letters: true,
        quorum_queues: true,
        streams: true,
        durable: true,
        fanout_queues: true,
        ledgers: true,
        queue_limits: true,
        ..Capabilities::NONE
    },
    lacks: &[],
    read_settings,
    check: Check::AmqpRights,
    quirks: Quirks {
        speaks_amqp: true,
        has_policies: true,
        logs_missing_queues: true,
        may_lack_stamps: true,
        pushes_deliveries: true,
        marks_given_back: true,
        celery_has_event_loop: true,
        ..Quirks::NONE
    },
};

/// The `broker_transport_options` that take effect elsewhere, so `read_options` neither passes them on nor reports
/// them. celeriac always confirms messages, and the retry options apply to kombu's publishers, which Python tasks still
/// use (`kombu/connection.py`, `_extract_failover_opts`).
const OBEYED: [&str; 8] = [
    "confirm_publish",
    "connect_retries_timeout",
    "heartbeat",
    "interval_max",
    "interval_start",
    "interval_step",
    "max_retries",
    "ssl",
];

/// Turns the broker settings of a Python app into parameters of the URL.
fn read_settings(app: &dyn AppSettings, parameters: &mut Parameters) -> Result<(), InvalidSetting> {
    if app.tls().is_true() {
        parameters.scheme = "amqps".to_owned();
    }
    let heartbeat = heartbeat(app)?;
    parameters.add("heartbeat", heartbeat);
    // To Celery 0 means no heartbeats, but in a URL it leaves the interval to the broker.
    if heartbeat == 0 {
        parameters.add("no_heartbeat", true);
    }
    if let Some(timeout) = app.connect_timeout()? {
        parameters.add("connection_timeout", timeout.as_millis());
    }
    match app.login_method().as_deref() {
        None | Some("PLAIN") => {}
        Some(method @ ("AMQPLAIN" | "EXTERNAL")) => parameters.add("auth_mechanism", method.to_lowercase()),
        Some(method) => {
            let reason = format!("expected PLAIN, AMQPLAIN or EXTERNAL, not {method}");
            return Err(InvalidSetting::new("broker_login_method", reason));
        }
    }
    read_options(app.options(), parameters)?;
    parameters.add_tls("", app.tls())
}

/// The heartbeat interval in seconds, or 0 for none. The transport option overrides `broker_heartbeat`, even if it is
/// `None` (`kombu/transport/pyamqp.py`, `establish_connection`).
fn heartbeat(app: &dyn AppSettings) -> Result<u64, InvalidSetting> {
    match app.options().as_map().and_then(|options| options.get("heartbeat")) {
        None => Ok(app.heartbeat()?.unwrap_or_default().as_secs()),
        Some(value) if !value.is_true() => Ok(0),
        Some(value) => value.as_i64().and_then(|seconds| seconds.try_into().ok()).ok_or_else(|| {
            InvalidSetting::new(
                "broker_transport_options: heartbeat",
                "expected a number of seconds".to_owned(),
            )
        }),
    }
}

/// Adds the `broker_transport_options` that have a parameter, and reports those that have no effect.
fn read_options(options: &Value, parameters: &mut Parameters) -> Result<(), InvalidSetting> {
    let mut ignored = Vec::new();
    for (name, value) in Parameters::entries(options).filter(|(name, _)| !OBEYED.contains(name)) {
        // This is RabbitMQ's own order of priorities, so nothing has to change.
        if name == priority_order::OPTION && value.as_str() == Some(HIGHEST_FIRST) {
            continue;
        }
        if name == GLOBAL_QOS {
            parameters.add(name, value.is_true());
            continue;
        }
        if !matches!((name, value), ("socket_settings" | "client_properties", Value::Map(_))) {
            ignored.push(name.to_owned());
            continue;
        }
        // These two options are dicts. The keys of `socket_settings` are the numbers of TCP options.
        for (key, value) in Parameters::entries(value) {
            match (name, TcpOptions::parameter(key), value) {
                ("socket_settings", Some(known), _) => parameters.add_value("", known, value)?,
                ("client_properties", _, Value::String(_)) => {
                    parameters.add_value(CLIENT_PROPERTY, key, value)?
                }
                _ => ignored.push(format!("{key} in {name}")),
            }
        }
    }
    let line = |name| {
        format!("broker_transport_options: {name} has no effect on celeriac's connections to RabbitMQ")
    };
    parameters.unsupported.extend(ignored.iter().map(line));
    Ok(())
}
