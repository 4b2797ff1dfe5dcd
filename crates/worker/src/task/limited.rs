//! Checks that the limits of a program's tasks can do what they say.

use super::{Registered, Registry};

impl Registry {
    /// Whether a task has limits for the whole cluster.
    pub fn has_limits(&self) -> bool {
        !self.limited().is_empty()
    }

    /// Returns the names of the tasks that have limits for the whole cluster, or why those of one are invalid.
    pub fn check_limits(&self) -> Result<Vec<&str>, String> {
        for (name, task) in self.sorted() {
            task.limits.as_ref().map_err(|reason| format!("task {name}: {reason}"))?;
        }
        Ok(self.limited())
    }

    /// Checks that a worker with or without a limit store would obey the limits. An error names the remedy.
    pub fn check_enforcement(&self, has_store: bool) -> Result<(), String> {
        if !has_store && self.has_limits() {
            return Err(format!(
                "these tasks have limits, but this broker cannot be their store: {}. Set celeriac_limits_url to a Redis, \
                 a PostgreSQL database or an SQLite file, or to False if the options are not meant for celeriac",
                self.limited().join(", ")
            ));
        }
        // A key's *shape* is its template without the names of the fields. If tasks have the same shape with a word in
        // it, as in `report:{id}`, they probably mean to exclude each other. Without a `unique_group`, they do not.
        let has_name = |(shape, _): &(String, String)| shape.contains(char::is_alphanumeric);
        self.equal_unique_keys().into_iter().find(has_name).map_or(Ok(()), |(shape, names)| {
            Err(format!(
                "these tasks have the unique_key {shape:?}: {names}. Give them one unique_group if a call of one is to \
                 drop a call of another, and else different keys"
            ))
        })
    }

    /// A warning for each `unique_key` that several tasks have and do not share.
    pub fn unshared_unique_keys(&self) -> Vec<String> {
        let warning = |(shape, names)| {
            format!(
                "these tasks have the unique_key {shape:?}, but a call of one drops no call of another unless they have one \
                 unique_group: {names}"
            )
        };
        self.equal_unique_keys().into_iter().map(warning).collect()
    }

    /// The templates that several tasks without a `unique_group` have, each with the names of these tasks.
    fn equal_unique_keys(&self) -> Vec<(String, String)> {
        let shape = |task: &Registered| task.limits.as_ref().ok()?.as_ref()?.ungrouped_unique_shape();
        let mut keys: Vec<_> = self.sorted().filter_map(|(name, task)| Some((shape(task)?, name))).collect();
        keys.sort();
        let with_names = |same: &[(String, &str)]| {
            (same[0].0.clone(), same.iter().map(|(_, name)| *name).collect::<Vec<_>>().join(", "))
        };
        keys.chunk_by(|one, other| one.0 == other.0).filter(|same| same.len() > 1).map(with_names).collect()
    }

    fn limited(&self) -> Vec<&str> {
        self.sorted().filter(|(_, task)| task.has_limits()).map(|(name, _)| name).collect()
    }
}
