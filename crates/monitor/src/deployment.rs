//! Which tasks, queues and workers on a shared broker belong to the app. No I/O.

use std::collections::BTreeSet;

/// One app with its queues, such as the staging of a project.
#[derive(Debug, Clone)]
pub(crate) struct Deployment {
    /// The name of the app with its default queue, as its workers state them.
    pub id: String,
    pub queues: BTreeSet<String>,
    /// Whether the app has routes, or queues besides its default one. Two deployments that differ only in these have
    /// the same id, so the queue must then match too.
    pub names_queues: bool,
}

impl Deployment {
    /// The same with further queues.
    pub(crate) fn with<'a>(&self, queues: impl IntoIterator<Item = &'a String>) -> Self {
        let mut wider = self.clone();
        wider.queues.extend(queues.into_iter().cloned());
        wider
    }

    /// Whether a task or a worker with this app and queue belongs to it. Without an app, as from Celery's workers and Rust
    /// programs, the queue decides. Otherwise the app does, and the queue too if the deployment names queues.
    pub(crate) fn owns(&self, app: Option<&str>, queue: Option<&str>) -> bool {
        let has_queue = queue.is_some_and(|queue| self.queues.contains(queue));
        app.map_or(has_queue, |app| app == self.id && (has_queue || !self.names_queues))
    }

    /// Whether a periodic task with this queue belongs to it. One that is stored without a queue always does.
    pub(crate) fn owns_entry(&self, queue: Option<&str>) -> bool {
        queue.is_none() || self.owns(Some(&self.id), queue)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_app_decides_where_it_tells_stages_apart_and_else_the_queue() {
        let queues = BTreeSet::from(["own".to_owned()]);
        let by_default = Deployment { id: "shop".into(), queues, names_queues: false };
        let by_routes = Deployment { names_queues: true, ..by_default.clone() };
        for (app, queue, expected) in [
            (Some("shop"), "own", [true, true]),
            (Some("shop"), "other", [true, false]),
            (Some("blog"), "own", [false, false]),
            (None, "own", [true, true]),
            (None, "other", [false, false]),
        ] {
            assert_eq!(
                [&by_default, &by_routes].map(|one| one.owns(app, Some(queue))),
                expected,
                "{app:?} {queue}"
            );
        }
    }
}
