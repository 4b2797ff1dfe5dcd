//! The settings of an app that a Rust program has too.

use std::collections::BTreeMap;

use celeriac::Config;
use celeriac::exported::{self, Secrets};
use celeriac_protocol::Map;
use celeriac_worker::settings::SettingError;
use serde_json::Value;

/// The host that stands for any address (`python/celeriac/client/result_url.py`).
const ANY_HOST: &str = "any.invalid";
/// The beginnings of the names of settings that belong to the app's own pool or schedule.
const PYTHONS_OWN: [&str; 4] =
    ["worker_concurrency", "worker_prefetch_multiplier", "worker_pool_restarts", "celeriac_beat_"];
/// The settings whose `None` is no limit. For all others it is the default.
const LIMITS: [&str; 2] = ["broker_connection_max_retries", "result_expires"];
/// The settings for which Celery takes 0 as no limit.
const ZERO_IS_NONE: [&str; 3] = ["broker_connection_max_retries", "task_time_limit", "task_soft_time_limit"];
/// The settings that are URLs, with the prefixes of the variables for their secrets.
const URLS: [(&str, &str); 4] = [
    ("broker_url", "CELERIAC_BROKER"),
    ("result_backend", "CELERIAC_RESULT"),
    ("celeriac_control_url", "CELERIAC_CONTROL"),
    ("celeriac_limits_url", "CELERIAC_LIMITS"),
];

/// The settings that differ from their defaults. `secrets` replaces their passwords by the names of variables.
/// `not_exported` gets a line for each setting that a Rust program refuses.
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
        if ZERO_IS_NONE.contains(&name) && value.as_f64() == Some(0.0) {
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

/// The scheme and the parameters that the app's settings add to a URL, such as `rediss://?ssl_cert_reqs=required`.
/// `urls` are those of the broker and of the result store for [`ANY_HOST`], in the order of [`URLS`].
pub fn url_options(urls: [&str; 2], secrets: &mut Secrets) -> BTreeMap<String, String> {
    let options = |((setting, prefix), url): ((&str, &str), &str)| {
        let (scheme, query) = (url.split_once(':')?.0, url.split_once('?').unwrap_or_default().1);
        // A parameter that Celery derives from the host would not fit the real address.
        let own = query.split('&').filter(|option| !option.ends_with(&format!("={ANY_HOST}")));
        let options = format!("{scheme}://?{}", own.collect::<Vec<_>>().join("&"));
        Some((setting.to_owned(), secrets.hide(options.trim_end_matches('?'), prefix)))
    };
    URLS.into_iter().zip(urls).filter_map(options).collect()
}

fn differs(name: &str, value: &Value) -> Result<bool, String> {
    if value.is_null() && !LIMITS.contains(&name) {
        return Ok(false);
    }
    let mut config = Config::default();
    match exported::set(&mut config, name, value) {
        Err(SettingError::Unknown(_)) => return Ok(false),
        set => set.map_err(|error| error.to_string())?,
    }
    let checked = config.worker_settings().and(config.producer_settings()).and(config.result_settings());
    checked.map_err(|error| error.to_string())?;
    Ok(config != Config::default())
}
