//! Upgrades a file of `celeriac export-config` from version 1. That version keeps more than the options of URLs in
//! `url_options`: also the options of tasks, the app's id and store, and some settings. The key says which it is.

use celeriac_worker::settings::Config;
use serde_json::{Map, Value};

/// The keys that stay in `url_options`.
const URLS: [&str; 2] = ["broker_url", "result_backend"];

/// Rewrites the content of such a file.
pub(super) fn upgrade(file: &mut Map<String, Value>) {
    let mut take = |name| match file.remove(name) {
        Some(Value::Object(entries)) => entries,
        _ => Map::new(),
    };
    let (entries, mut settings) = (take("url_options"), take("settings"));
    let (mut url_options, mut task_options) = (Map::new(), Map::new());
    for (key, text) in entries {
        if let Some(task) = key.strip_prefix("task ") {
            task_options.insert(task.to_owned(), text);
        } else if let Some(field) = key.strip_prefix("app ") {
            file.insert(format!("app_{field}"), text);
        } else if let Some(switch) = key.strip_prefix("default form of ") {
            // This key says that a switch, such as `celeriac_recovery`, is on.
            settings.insert(switch.to_owned(), true.into());
        } else if URLS.contains(&&*key) {
            url_options.insert(key, text);
        } else if !Config::DECLARED.iter().any(|setting| setting.name == key && setting.is_python_only) {
            settings.insert(key, text);
        }
    }
    // This setting no longer exists. Adaptive delivery has taken its place.
    if settings.remove("celeriac_rebalance_quorum").is_some_and(|text| text == "true") {
        settings.insert("celeriac_delivery".to_owned(), "adaptive".into());
    }
    for (name, part) in [("settings", settings), ("url_options", url_options), ("task_options", task_options)]
    {
        file.insert(name.to_owned(), part.into());
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn each_entry_gets_its_field() {
        let mut file = json!({"settings": {"task_acks_late": true}, "url_options": {
            "app id": "shop", "app store": "0f", "broker_url": "redis://", "task add": "{}", "celeriac_skip_repeats": "false",
            "default form of celeriac_recovery": "default", "celeriac_rebalance_quorum": "true",
        }});
        upgrade(file.as_object_mut().unwrap());
        let expected = json!({
            "app_id": "shop", "app_store": "0f", "url_options": {"broker_url": "redis://"}, "task_options": {"add": "{}"},
            "settings": {
                "task_acks_late": true, "celeriac_skip_repeats": "false", "celeriac_recovery": true, "celeriac_delivery": "adaptive",
            },
        });
        assert_eq!(file, expected);
    }
}
