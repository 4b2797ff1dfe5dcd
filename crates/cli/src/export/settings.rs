//! The settings of an app that a Rust program has too.

use celeriac::exported::{self, Secrets};
use celeriac::{Config, ExtraConfig};
use celeriac_protocol::Map;
use celeriac_worker::settings::SettingError;
use serde_json::Value;

/// The beginnings of the names of settings that belong to the app's own pool or schedule.
const PYTHONS_OWN: [&str; 4] =
    ["worker_concurrency", "worker_prefetch_multiplier", "worker_pool_restarts", "celeriac_beat_"];
/// The settings whose `None` is no limit. For all others it is the default.
const LIMITS: [&str; 2] = ["broker_connection_max_retries", "result_expires"];
/// The settings that are URLs, with the prefixes of the variables for their secrets.
const URLS: [(&str, &str); 3] = [
    ("broker_url", "CELERIAC_BROKER"),
    ("result_backend", "CELERIAC_RESULT"),
    ("celeriac_control_url", "CELERIAC_CONTROL"),
];

/// Those that differ from their defaults, without secrets. `not_exported` gets a line for each that Rust refuses.
pub fn changed(
    conf: &Map,
    secrets: &mut Secrets,
    not_exported: &mut Vec<String>,
) -> serde_json::Map<String, Value> {
    let mut changed = serde_json::Map::new();
    for (name, value) in conf.iter().filter(|(name, _)| !PYTHONS_OWN.iter().any(|own| name.starts_with(own)))
    {
        let mut value = serde_json::to_value(value).unwrap_or_default();
        // Python's `timedelta`.
        value = value.get("__seconds__").cloned().unwrap_or(value);
        if name == "broker_connection_max_retries" && value == 0 {
            value = Value::Null;
        }
        if let Some(((_, prefix), url)) = URLS.iter().find(|(url, _)| *url == name).zip(value.as_str()) {
            value = secrets.hide(url, prefix).into();
        }
        match differs(name, &value) {
            Ok(true) => drop(changed.insert(name.to_owned(), value)),
            Ok(false) => {}
            Err(reason) => not_exported.push(reason),
        }
    }
    changed
}

fn differs(name: &str, value: &Value) -> Result<bool, String> {
    if value.is_null() && !LIMITS.contains(&name) {
        return Ok(false);
    }
    let (mut config, mut extra) = Default::default();
    match exported::set(&mut config, &mut extra, name, value) {
        Err(SettingError::Unknown(_)) => return Ok(false),
        set => set.map_err(|error| error.to_string())?,
    }
    let checked = config.worker_settings().and(config.producer_settings()).and(config.result_settings());
    checked.map_err(|error| error.to_string())?;
    Ok(config != Config::default() || extra != ExtraConfig::default())
}
