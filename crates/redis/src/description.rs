//! What the rest of celeriac knows about Redis as a broker.

use celeriac_broker::description::Extra::{Durable, KeptPlaces, Ledgers};
use celeriac_broker::description::{AppSettings, Check, Description, InvalidSetting, Parameters};
use celeriac_protocol::Value;
use celeriac_redis_client::SCHEMES;

/// Redis lacks AMQP's priorities. It has kombu's instead: four steps, of which the lowest number is served first.
pub static DESCRIPTION: Description = Description::new("Redis", SCHEMES)
    .urls(&[
        "redis://",
        #[cfg(feature = "tls")]
        "rediss://",
        "sentinel://",
        "redis+cluster:// (not for Python apps)",
    ])
    .extras(&[Durable, KeptPlaces, Ledgers])
    .read_settings(read_settings)
    .check(Check::RedisAcl);

/// `broker_transport_options` that the transport takes as they are ([`Options`](crate::Options)).
const TAKEN: [&str; 15] = [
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
const UNNEEDED: [&str; 9] = [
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

fn read_settings(app: &dyn AppSettings, parameters: &mut Parameters) -> Result<(), InvalidSetting> {
    let has_sentinels = parameters.scheme == "sentinel";
    parameters.keeps_own = true;
    for (name, value) in Parameters::entries(app.options()) {
        if TAKEN.contains(&name) || has_sentinels && SENTINEL.contains(&name) {
            parameters.add_value("", name, value)?;
        } else if name == "sentinel_kwargs" && has_sentinels {
            sentinel_kwargs(value, parameters)?;
        } else if !(UNNEEDED.contains(&name) || name == "ack_emulation" && value.is_true()) {
            parameters.report(name);
        }
    }
    match parameters.scheme.as_str() {
        _ if !app.tls().is_true() => {}
        "redis" => parameters.scheme = "rediss".to_owned(),
        "sentinel" => parameters.add("ssl", true),
        _ => {}
    }
    parameters.add_tls("", app.tls())
}

/// How to connect to the sentinels themselves.
fn sentinel_kwargs(kwargs: &Value, parameters: &mut Parameters) -> Result<(), InvalidSetting> {
    for (name, value) in Parameters::entries(kwargs) {
        match name {
            "username" | "password" => parameters.add_value("sentinel_", name, value)?,
            "ssl" => {
                parameters.add("sentinel_ssl", true);
                parameters.add_tls("sentinel_", value)?;
            }
            // One timeout covers all requests on the way to the master.
            _ if name.starts_with("socket_") => {}
            _ => parameters
                .unsupported
                .push(format!("broker_transport_options: {name} in sentinel_kwargs has no effect")),
        }
    }
    Ok(())
}
