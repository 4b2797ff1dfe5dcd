//! The *twin* of a task that has moved to Rust is the Python task with its name. These types read its options from the
//! file to which the Python app exports its settings (`python/celeriac/client/twins.py`).

use std::collections::BTreeMap;

use celeriac_protocol::Map;
use serde::Deserialize;

use super::error::Failure;
use super::options::TaskOptions;

/// The class of all errors.
pub(super) const ANY_ERROR: &str = "builtins.Exception";

/// A task of a Python app, as far as it differs from the app's settings.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub struct Twin {
    pub(super) options: Map,
    /// The dotted names of classes, with their subclasses.
    pub(super) autoretry_for: Vec<String>,
    pub(super) dont_autoretry_for: Vec<String>,
    pub(super) limits: TwinLimits,
}

/// The twin's limit options (`values`), and the parameters of its function, which the keys of limits may name.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(super) struct TwinLimits {
    pub(super) values: Map,
    pub(super) names: Vec<String>,
    pub(super) defaults: Map,
    /// How many parameters can be given by position, and whether there are `*args` and `**kwargs`.
    pub(super) positional: usize,
    pub(super) has_args: bool,
    pub(super) has_kwargs: bool,
}

/// The Python app from which tasks have moved.
#[derive(Default)]
pub(crate) struct PythonApp {
    pub(super) default_queue: String,
    /// The moved tasks, with the options that apply.
    pub(super) tasks: BTreeMap<String, (Twin, TaskOptions)>,
}

impl PythonApp {
    /// The queue on which Python's workers would run a task. They have the moved tasks, and Celery's built-in ones.
    pub(crate) fn queue_for(&self, task: &str) -> Option<&str> {
        let is_known =
            self.tasks.contains_key(task) || (task.starts_with("celery.") && !self.tasks.is_empty());
        is_known.then_some(&self.default_queue)
    }

    /// Whether the twin's `autoretry_for` covers this failure.
    pub(crate) fn retries(&self, task: &str, failure: &Failure) -> bool {
        let class = format!("{}.{}", failure.module.as_deref().unwrap_or_default(), failure.kind);
        let has = |classes: &[String]| classes.iter().any(|one| *one == class || one == ANY_ERROR);
        self.tasks
            .get(task)
            .is_some_and(|(twin, _)| has(&twin.autoretry_for) && !has(&twin.dont_autoretry_for))
    }

    pub(super) fn options(&self, task: &str) -> Option<&TaskOptions> {
        self.tasks.get(task).map(|(_, options)| options)
    }
}

impl Twin {
    pub fn ignores_result(&self) -> Option<bool> {
        self.options.get("ignore_result")?.as_bool()
    }
}
