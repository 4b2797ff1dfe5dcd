//! The parts of the file that version 0.3.0 does not know. That version refuses new fields, but skips entries of
//! `url_options`, so each part is the text of such an entry.

use celeriac_broker::url::sanitize;
use celeriac_protocol::codec::carry_json;
use celeriac_protocol::from_value;
use celeriac_worker::RecoverySettings;
use celeriac_worker::settings::{Config, ExtraConfig};
use serde_json::Value;

use super::Exported;
use crate::environment;

const NEWER_SETTINGS: [&str; 5] = [
    "celeriac_delivery",
    "celeriac_handover_after",
    "celeriac_rebalance_quorum",
    "celeriac_recovery",
    "worker_enable_prefetch_count_reduction",
];
const APP_ID: &str = "app id";
const APP_STORE: &str = "app store";
/// It stands before the name of a task, whose text is JSON.
const TASK: &str = "task ";

impl Exported {
    /// Lets the program's workers and the app's recover each other's tasks.
    pub fn set_app(&mut self, id: &str, result_backend: &str) {
        self.url_options.insert(APP_ID.to_owned(), id.to_owned());
        self.url_options.insert(APP_STORE.to_owned(), RecoverySettings::hash_store(result_backend));
    }

    /// Adds the options of a task.
    pub fn set_twin(&mut self, task: &str, json: String) {
        self.url_options.insert(format!("{TASK}{task}"), json);
    }

    /// Moves the settings that version 0.3.0 would refuse.
    pub fn set_newer_settings_aside(&mut self) {
        for name in NEWER_SETTINGS {
            if let Some(value) = self.settings.remove(name) {
                let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
                self.url_options.insert(name.to_owned(), text);
            }
        }
    }

    pub(super) fn read_newer_parts(&mut self) -> Result<(), String> {
        for (key, text) in &self.url_options {
            if let Some(name) = key.strip_prefix(TASK) {
                // Python's JSON may have `Infinity`.
                let twin = carry_json(text.as_bytes()).map_err(|error| format!("{key}: {error}"))?;
                self.twins
                    .insert(name.to_owned(), from_value(twin).map_err(|error| format!("{key}: {error}"))?);
            } else if NEWER_SETTINGS.contains(&&**key) {
                self.settings.insert(key.clone(), text.as_str().into());
            }
        }
        Ok(())
    }

    /// The recovery settings of the app's own workers.
    pub(crate) fn recovery(&self, config: &Config, extra: &ExtraConfig) -> Option<RecoverySettings> {
        let (id, url) = (self.url_options.get(APP_ID)?, &*config.result_backend);
        let of_file = self.settings.get("result_backend").and_then(Value::as_str).unwrap_or_default();
        let address = |url: &str| sanitize(url.split('?').next().unwrap_or_default(), "");
        // Python's workers know their store by the text of their setting, without the options that the file adds.
        let store = match environment::variable("CELERY_RESULT_BACKEND") {
            Some(of_stage) if !url.is_empty() => RecoverySettings::hash_store(&of_stage),
            _ if url.starts_with("django-db") || !url.is_empty() && address(url) == address(of_file) => {
                self.url_options.get(APP_STORE)?.clone()
            }
            _ => RecoverySettings::hash_store(
                environment::variable("CELERIAC_RESULT_BACKEND").as_deref().unwrap_or(url),
            ),
        };
        Some(RecoverySettings::new(id, Some(url), extra).with_store(store))
    }
}
