//! The parts of an exported Python app that let a Rust program work beside its workers: its id and its tasks' options.
//! "The file" is what `celeriac export-config` writes of the app. The program loads it as [`Exported`].

use celeriac_broker::url::sanitize;
use celeriac_protocol::codec::carry_json;
use celeriac_protocol::from_value;
use celeriac_worker::RecoverySettings;
use celeriac_worker::settings::{Config, Policy};
use serde_json::Value;

use super::Exported;
use crate::environment;

impl Exported {
    /// Lets the program's workers and the app's recover each other's tasks.
    pub fn set_app(&mut self, id: &str, result_backend: &str) {
        self.app_id = Some(id.to_owned());
        self.app_store = Some(RecoverySettings::hash_store(result_backend));
    }

    /// Parses the options of each Python task. A Rust task of the same name, its twin, inherits them.
    pub(super) fn read_twins(&mut self) -> Result<(), String> {
        for (task, json) in &self.task_options {
            let options = carry_json(json.as_bytes()).map_err(|error| format!("task {task}: {error}"))?;
            let twin = from_value(options).map_err(|error| format!("task {task}: {error}"))?;
            self.twins.insert(task.clone(), twin);
        }
        Ok(())
    }

    /// The settings by which the program's workers and the app's recover each other's tasks. `None` if the file lacks
    /// the app's id, or lacks the hash of the app's store (`app_store`) where that is needed.
    pub(crate) fn recovery(&self, config: &Config, policy: Policy) -> Option<RecoverySettings> {
        let (id, url) = (self.app_id.as_ref()?, &*config.result_backend);
        let of_file = self.settings.get("result_backend").and_then(Value::as_str).unwrap_or_default();
        let address = |url: &str| sanitize(url.split('?').next().unwrap_or_default(), "");
        // A Django app's setting is just `django-db`, which names no server. So its hash fits any such URL.
        let is_store_of_file =
            url.starts_with("django-db") || (!url.is_empty() && address(url) == address(of_file));
        // Workers compare hashes to learn whether they share a result store. Python's hash the plain text of their
        // setting, but `url` has options added.
        let store = match environment::variable("CELERY_RESULT_BACKEND") {
            // Celery's variable overrides the setting, in Python's workers too.
            Some(text) if !url.is_empty() => RecoverySettings::hash_store(&text),
            // The store is still the app's, whose hash the file has.
            _ if is_store_of_file => self.app_store.clone()?,
            // The program has another store, or none.
            _ => {
                let text = environment::variable("CELERIAC_RESULT_BACKEND");
                RecoverySettings::hash_store(text.as_deref().unwrap_or(url))
            }
        };
        Some(RecoverySettings::new(id, Some(url), config, policy).with_store(store))
    }
}
