//! What the rest of celeriac knows about Redis as a broker.

use celeriac_broker::Capabilities;
use celeriac_broker::description::kombu::{QUEUE_EXPIRY, WIDE_WILDCARDS};
use celeriac_broker::description::priority_order::{self, LOWEST_FIRST};
use celeriac_broker::description::{AppSettings, Check, Description, InvalidSetting, Parameters, Quirks};
use celeriac_broker::dial::TcpOptions;
use celeriac_protocol::Value;
use celeriac_redis_client::{HASH_TAG, SCHEMES};

/// Redis lacks AMQP's priorities. It has kombu's instead: four steps, of which the lowest number is served first.
pub static DESCRIPTION: Description = Description {
    title: "Redis",
    schemes: SCHEMES,
    urls: &[
        "redis://",
        #[cfg(feature = "tls")]
        "rediss://",
        "sentinel://",
        "rediscluster://",
    ],
    // `kept_places`: an acknowledged delivery can go on counting towards the prefetch limit.
    capabilities: Capabilities { durable: true, kept_places: true, ledgers: true, ..Capabilities::NONE },
    lacks: &[],
    read_settings,
    check: Check::RedisAcl,
    quirks: Quirks {
        has_priority_steps: true,
        suits_disabled_prefetch: true,
        // To publish, celeriac needs ACL permissions that Celery does not.
        needs_more_rights: true,
        celery_has_event_loop: true,
        celery_confirms_sends: true,
        celery_can_disable_prefetch: true,
        // kombu does not tell Redis when a reply queue expires, so each reply has to.
        kombu_hides_expiry: true,
        leases_outlast_queues: true,
        ..Quirks::NONE
    },
};

/// `broker_transport_options` that the transport takes as they are (`options.rs`).
pub(crate) const TAKEN: [&str; 20] = [
    QUEUE_EXPIRY,
    WIDE_WILDCARDS,
    "client_name",
    "fanout_patterns",
    "fanout_prefix",
    "global_keyprefix",
    "health_check_interval",
    "polling_interval",
    "priority_steps",
    "queue_order_strategy",
    "sep",
    "socket_connect_timeout",
    "socket_keepalive",
    "socket_timeout",
    "unacked_index_key",
    "unacked_key",
    "unacked_mutex_expire",
    "unacked_mutex_key",
    "unacked_restore_limit",
    "visibility_timeout",
];

/// `broker_transport_options` that are satisfied without being read here. In this order: commands share one socket, the
/// Python side applies the interval to the app's credential provider, and timeouts are always retried.
const MET: [&str; 3] = ["max_connections", "reauth_check_interval", "retry_on_timeout"];

/// `broker_transport_options` for sentinels.
pub(crate) const SENTINEL: [&str; 3] = ["master_name", "min_other_sentinels", "sentinel_fanout_compat"];

/// Translates the app's transport options and TLS settings into URL parameters, and reports those without effect.
fn read_settings(app: &dyn AppSettings, parameters: &mut Parameters) -> Result<(), InvalidSetting> {
    let has_sentinels = parameters.scheme == "sentinel";
    let is_cluster = parameters.scheme.ends_with("cluster");
    // The parameters that the URL already has stay beside the added ones.
    parameters.keeps_own = true;
    for (name, value) in Parameters::entries(app.options()) {
        if name == "polling_interval" {
            // A worker ignores a value that it cannot use.
            let _ = parameters.add_value(/* prefix */ "", name, value);
        } else if TAKEN.contains(&name)
            || (has_sentinels && SENTINEL.contains(&name))
            || (is_cluster && name == HASH_TAG)
        {
            parameters.add_value(/* prefix */ "", name, value)?;
        } else if name == "sentinel_kwargs" && has_sentinels {
            sentinel_kwargs(value, parameters)?;
        } else if name == "socket_keepalive_options" {
            keepalive_options(app.options(), value, parameters)?;
        } else if !is_met(name, value) {
            parameters.report(name);
        }
    }
    // `broker_use_ssl` turns TLS on: by the scheme, or for sentinels by a parameter.
    match parameters.scheme.as_str() {
        _ if !app.tls().is_true() => {}
        "redis" => parameters.scheme = "rediss".to_owned(),
        "rediscluster" => parameters.scheme = "redisscluster".to_owned(),
        "sentinel" => parameters.add("ssl", true),
        _ => {}
    }
    parameters.add_tls(/* prefix */ "", app.tls())
}

/// Whether an option asks for what the transport does anyway, and so needs no warning.
fn is_met(name: &str, value: &Value) -> bool {
    match name {
        "ack_emulation" => value.is_true(),
        priority_order::OPTION => value.as_str() == Some(LOWEST_FIRST),
        _ => MET.contains(&name),
    }
}

/// Translates `socket_keepalive_options`, whose keys are the numbers of TCP options such as `TCP_KEEPIDLE`. As in
/// redis-py, they apply only if `socket_keepalive` is set among `all` the transport options.
fn keepalive_options(all: &Value, given: &Value, parameters: &mut Parameters) -> Result<(), InvalidSetting> {
    let is_on = Parameters::entries(all).any(|(name, value)| name == "socket_keepalive" && value.is_true());
    for (number, value) in Parameters::entries(given) {
        match TcpOptions::parameter(number) {
            _ if !is_on => parameters.report("socket_keepalive_options without socket_keepalive"),
            Some(name) => parameters.add_value(/* prefix */ "", name, value)?,
            None => parameters.report(&format!("{number} in socket_keepalive_options")),
        }
    }
    Ok(())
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
            _ => parameters
                .unsupported
                .push(format!("broker_transport_options: {name} in sentinel_kwargs has no effect")),
        }
    }
    Ok(())
}
