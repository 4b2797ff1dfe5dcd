//! What the file stores under the key `url_options`. Version 0.3.0 refuses new fields, but skips unknown entries of that
//! map, so each newer part is the text of such an entry.

use std::collections::BTreeMap;

use celeriac_worker::settings::{CureMode, ExtraConfig};
use serde::{Deserialize, Serialize};

/// The settings of [`ExtraConfig`] that version 0.3.0 knows.
const OLDER_SETTINGS: [&str; 13] = [
    "celeriac_beat_catch_up",
    "celeriac_beat_name",
    "celeriac_beat_separate",
    "celeriac_beat_standalone",
    "celeriac_control_url",
    "celeriac_failed_max_age",
    "celeriac_failed_max_count",
    "celeriac_failed_max_size",
    "celeriac_keep_failed",
    "celeriac_limits_url",
    "celeriac_lost_after",
    "celeriac_recovery_backoff",
    "task_routes",
];
const APP_ID: &str = "app id";
const APP_STORE: &str = "app store";
/// It stands before the name of a task.
const TASK: &str = "task ";
/// It stands before the name of a setting with the value `default`, which versions before 0.6.0 would refuse.
const DEFAULT_FORM: &str = "default form of ";

type Texts = BTreeMap<String, String>;

/// The settings that version 0.3.0 would refuse.
pub(super) fn newer_settings() -> impl Iterator<Item = &'static str> {
    ExtraConfig::DECLARED.iter().map(|setting| setting.name).filter(|name| !OLDER_SETTINGS.contains(name))
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(from = "Texts", into = "Texts")]
pub(super) struct Parts {
    /// For settings that are URLs: the scheme and the parameters that the app's other settings give to any address.
    pub url_options: Texts,
    pub newer_settings: Texts,
    /// The options of each task, as Python's JSON.
    pub task_options: Texts,
    pub app_id: Option<String>,
    /// The hash by which the app's workers know their result store.
    pub app_store: Option<String>,
}

impl From<Texts> for Parts {
    fn from(mut entries: Texts) -> Self {
        let mut parts = Parts {
            app_id: entries.remove(APP_ID),
            app_store: entries.remove(APP_STORE),
            ..Parts::default()
        };
        for (key, text) in entries {
            if let Some(task) = key.strip_prefix(TASK) {
                parts.task_options.insert(task.to_owned(), text);
            } else if let Some(name) = key.strip_prefix(DEFAULT_FORM) {
                parts.newer_settings.insert(name.to_owned(), text);
            } else if newer_settings().any(|name| name == key) {
                parts.newer_settings.insert(key, text);
            } else {
                parts.url_options.insert(key, text);
            }
        }
        parts
    }
}

impl From<Parts> for Texts {
    fn from(parts: Parts) -> Self {
        let mut entries = parts.url_options;
        for (name, text) in parts.newer_settings {
            entries
                .insert(if text == CureMode::DEFAULT { format!("{DEFAULT_FORM}{name}") } else { name }, text);
        }
        entries.extend(parts.task_options.into_iter().map(|(task, json)| (format!("{TASK}{task}"), json)));
        entries.extend(parts.app_id.map(|id| (APP_ID.to_owned(), id)));
        entries.extend(parts.app_store.map(|hash| (APP_STORE.to_owned(), hash)));
        entries
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn older_versions_do_not_see_the_default_form() {
        let stored = json!({"default form of celeriac_recovery": "default"});
        let parts: Parts = serde_json::from_value(stored.clone()).unwrap();
        assert_eq!(json!(parts.newer_settings), json!({"celeriac_recovery": "default"}));
        assert_eq!(json!(parts), stored);
    }

    #[test]
    fn the_parts_keep_their_released_keys() {
        let stored = json!({
            "app id": "shop", "app store": "0f", "broker_url": "redis://", "celeriac_recovery": "false", "task add": "{}",
        });
        let parts: Parts = serde_json::from_value(stored.clone()).unwrap();
        assert_eq!(json!([parts.app_id, parts.app_store]), json!(["shop", "0f"]));
        assert_eq!(json!(parts.url_options), json!({"broker_url": "redis://"}));
        assert_eq!(json!(parts.newer_settings), json!({"celeriac_recovery": "false"}));
        assert_eq!(json!(parts.task_options), json!({"add": "{}"}));
        assert_eq!(json!(parts), stored);
    }
}
