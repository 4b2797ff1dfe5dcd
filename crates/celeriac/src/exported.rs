//! The file that `celeriac export-config` writes: what a Rust program needs of a Python app's settings.
//!
//! "The app" is that Python app, and "the program" is the Rust program that loads the file.

mod app;
mod queue;
mod urls;
mod version_1;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use celeriac_worker::settings::{Config, ConfigError, Route, SettingError};
use celeriac_worker::{Queues, Registry, Router, Settings, TaskQueue, Twin};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use self::queue::ExportedQueue;
pub use self::urls::Secrets;

const VERSION: u32 = 2;

/// The content of the file.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Exported {
    version: u32,
    /// A line for each setting or route that could not be exported. The program ignores them.
    pub not_exported: Vec<String>,
    /// The settings that differ from their defaults.
    pub settings: Map<String, Value>,
    /// By the name of a URL setting: the scheme and the parameters that stand for the app's TLS and transport options.
    pub url_options: BTreeMap<String, String>,
    app_id: Option<String>,
    /// A hash of the app's `result_backend`. Workers compare it to learn whether they share a result store.
    app_store: Option<String>,
    /// The options of each task, as Python's JSON, which may have `Infinity`.
    pub task_options: BTreeMap<String, String>,
    /// The app's `task_routes`, and routes that stand for the routing options of its tasks.
    pub routes: Vec<Route>,
    /// The app's tasks, with the queues to which the app sends them.
    pub tasks: BTreeMap<String, String>,
    queues: Vec<ExportedQueue>,
    /// `task_options` after parsing. A task of the program inherits the options of its twin, the app's task of that name.
    #[serde(skip)]
    pub(crate) twins: BTreeMap<String, Twin>,
}

/// Sets a setting to a value of JSON.
///
/// # Errors
/// When there is no such setting, or the value does not fit it.
pub fn set(config: &mut Config, name: &str, value: &Value) -> Result<(), SettingError> {
    config.set(name, &text(value))
}

/// Converts a value to the text that `Config::set` parses.
fn text(value: &Value) -> String {
    match value {
        Value::Null => String::new(),
        Value::String(text) => text.clone(),
        Value::Array(items) => items.iter().map(text).collect::<Vec<_>>().join(","),
        Value::Number(number) => {
            number.as_f64().map_or_else(|| number.to_string(), |number| number.to_string())
        }
        other => other.to_string(),
    }
}

impl Exported {
    /// A new file with these queues.
    pub fn new(queues: impl IntoIterator<Item = TaskQueue>) -> Self {
        let queues = queues.into_iter().map(ExportedQueue::from).collect();
        Exported { version: VERSION, queues, ..Exported::default() }
    }

    /// Reads a file, and applies its settings.
    pub(crate) fn load(path: &Path, config: &mut Config) -> Result<Self, ConfigError> {
        let mut load = || -> Result<Self, Box<dyn std::error::Error>> {
            let text = std::fs::read_to_string(path)?;
            let mut file: Map<String, Value> = serde_json::from_str(text.trim_start_matches('\u{feff}'))?;
            match file.get("version").and_then(Value::as_u64).ok_or("it has no version")? {
                1 => version_1::upgrade(&mut file),
                version if version == u64::from(VERSION) => {}
                _ => Err("a newer celeriac has written it; update this program's")?,
            }
            let mut exported: Exported = serde_json::from_value(file.into())?;
            exported.read_twins()?;
            exported.settings.iter().try_for_each(|(name, value)| set(config, name, value))?;
            Ok(exported)
        };
        load().map_err(|error| ConfigError::Setting {
            setting: "config",
            reason: format!("cannot load {} as a file of `celeriac export-config`: {error}", path.display()),
        })
    }

    /// Puts the passwords into the URLs. A URL that has replaced the file's gets the file's transport options, as in Celery.
    pub(crate) fn complete_urls(&self, config: &mut Config) -> Result<(), ConfigError> {
        let control = config.celeriac_control_url.as_mut().map(|url| ("celeriac_control_url", url));
        let limits = config.celeriac_limits_url.as_mut().map(|url| ("celeriac_limits_url", url));
        let urls = [("broker_url", &mut config.broker_url), ("result_backend", &mut config.result_backend)];
        for (setting, url) in urls.into_iter().chain(control).chain(limits) {
            let exported = self.url_options.get(setting).map_or("", String::as_str);
            *url = urls::fill(&urls::with_options(url, exported))
                .map_err(|reason| ConfigError::Setting { setting, reason })?;
        }
        Ok(())
    }

    /// Adds the app's queues, in place of those with the same names. RabbitMQ refuses a declaration that differs.
    pub(crate) fn add_queues(&self, queues: &mut Queues) {
        let exported: Vec<_> = self.queues.iter().cloned().map(TaskQueue::from).collect();
        queues.known.retain(|known| exported.iter().all(|queue| queue.name() != known.name()));
        queues.known.extend(exported);
    }

    /// Makes a worker consume the queues of the program's tasks. It omits the default queue and any other that also
    /// gets Python tasks, which it would fail as unknown. Returns a line for each task that the worker misses for that
    /// reason.
    pub(crate) fn choose_queues(
        &self,
        settings: &mut Settings,
        router: &Router,
        registry: &Registry,
    ) -> Result<Vec<String>, ConfigError> {
        let of_app = Router::new(&self.routes, &Registry::default())?;
        let (default, mut chosen, mut missed) = (&*settings.queues.default, BTreeSet::new(), Vec::new());
        for task in registry.names() {
            let from_app = self.tasks.get(task).map(String::as_str).or_else(|| of_app.queue(task));
            let queues: BTreeSet<_> = from_app.into_iter().chain(router.queue(task)).collect();
            for queue in queues.iter().copied().chain(queues.is_empty().then_some(default)) {
                let python_task =
                    self.tasks.iter().find(|(name, its)| *its == queue && registry.task(name).is_none());
                let shared = if queue == default {
                    "the app's default queue".to_owned()
                } else if let Some((name, _)) = python_task {
                    format!("the queue {queue}, as does the Python task {name}")
                } else {
                    chosen.insert(queue.to_owned());
                    continue;
                };
                missed.push(format!(
                    "{task} goes to {shared}; give it a queue of its own, and export the settings again"
                ));
            }
        }
        settings.consume_from = chosen.into_iter().collect();
        // An empty `consume_from` would mean all queues, so all are excluded instead.
        if settings.consume_from.is_empty() {
            settings.exclude_queues = settings.consumed();
        }
        Ok(missed)
    }
}
