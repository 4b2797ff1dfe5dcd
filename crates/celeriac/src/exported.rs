//! The file that `celeriac export-config` writes: what a Rust program needs of a Python app's settings.

mod queue;
mod urls;

use std::collections::BTreeSet;
use std::path::Path;

use celeriac_worker::settings::{Config, ConfigError, ExtraConfig, Route, SettingError};
use celeriac_worker::{Queues, Registry, Router, Settings, TaskQueue};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use self::queue::ExportedQueue;
pub use self::urls::Secrets;

const VERSION: u32 = 1;

pub(crate) const NO_ROUTE: &str = "no task of this program has a queue of its own, and the app's default queue is for its \
                                   Python workers; add a route to `task_routes` and export the settings again";

/// The content of the file.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Exported {
    version: u32,
    /// For whoever reads the file.
    #[serde(default)]
    not_exported: Vec<String>,
    settings: Map<String, Value>,
    #[serde(default)]
    routes: Vec<Route>,
    #[serde(default)]
    queues: Vec<ExportedQueue>,
}

/// Sets a setting to a value of JSON.
///
/// # Errors
/// When there is no such setting, or the value does not fit it.
pub fn set(
    config: &mut Config,
    extra: &mut ExtraConfig,
    name: &str,
    value: &Value,
) -> Result<(), SettingError> {
    match config.set(name, &text(value)) {
        Err(SettingError::Unknown(_)) => extra.set(name, &text(value)),
        done => done,
    }
}

/// A value as the command line has it.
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
    /// The content of a new file.
    pub fn new(
        settings: Map<String, Value>,
        routes: Vec<Route>,
        queues: Vec<TaskQueue>,
        not_exported: Vec<String>,
    ) -> Self {
        let queues = queues.into_iter().map(ExportedQueue::from).collect();
        Exported { version: VERSION, not_exported, settings, routes, queues }
    }

    /// Reads a file, and applies its settings.
    pub(crate) fn load(
        path: &Path,
        config: &mut Config,
        extra: &mut ExtraConfig,
    ) -> Result<Self, ConfigError> {
        #[derive(Deserialize)]
        struct Head {
            version: u32,
        }
        let mut load = || -> Result<Self, Box<dyn std::error::Error>> {
            let text = std::fs::read_to_string(path)?;
            let text = text.trim_start_matches('\u{feff}');
            if serde_json::from_str::<Head>(text)?.version != VERSION {
                Err("a newer celeriac has written it; update this program's")?;
            }
            let exported: Exported = serde_json::from_str(text)?;
            exported.settings.iter().try_for_each(|(name, value)| set(config, extra, name, value))?;
            Ok(exported)
        };
        load().map_err(|error| ConfigError::Setting {
            setting: "config",
            reason: format!("cannot load {} as a file of `celeriac export-config`: {error}", path.display()),
        })
    }

    pub(crate) fn routes(&self) -> &[Route] {
        &self.routes
    }

    /// Puts the passwords into the URLs. A URL that has replaced the file's gets the file's transport options, as in Celery.
    pub(crate) fn complete_urls(
        &self,
        config: &mut Config,
        extra: &mut ExtraConfig,
    ) -> Result<(), ConfigError> {
        let control = extra.celeriac_control_url.as_mut().map(|url| ("celeriac_control_url", url));
        let urls = [("broker_url", &mut config.broker_url), ("result_backend", &mut config.result_backend)];
        for (setting, url) in urls.into_iter().chain(control) {
            let exported = self.settings.get(setting).and_then(Value::as_str).unwrap_or_default();
            *url = urls::fill(&urls::with_options(url, exported))
                .map_err(|reason| ConfigError::Setting { setting, reason })?;
        }
        Ok(())
    }

    /// Has queues declared as the app declares them. RabbitMQ refuses any other form.
    pub(crate) fn add_queues(&self, queues: &mut Queues) {
        let exported: Vec<_> = self.queues.iter().cloned().map(TaskQueue::from).collect();
        queues.known.retain(|known| exported.iter().all(|queue| queue.name() != known.name()));
        queues.known.extend(exported);
    }
}

/// Has a worker consume only the queues of the program's own tasks. It would fail the app's other tasks as unknown.
pub(crate) fn consume_own_queues(settings: &mut Settings, router: &Router, registry: &Registry) {
    let own: BTreeSet<_> = registry.names().into_iter().filter_map(|task| router.queue(task)).collect();
    settings.consume_from =
        own.into_iter().filter(|queue| *queue != settings.queues.default).map(str::to_owned).collect();
    if settings.consume_from.is_empty() {
        settings.exclude_queues = settings.consumed();
    }
}
