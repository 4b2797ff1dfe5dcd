use redis::{Cmd, ToSingleRedisArg};

use crate::Settings;

/// The names of keys. The channel of a result has the same name as its key.
pub(super) struct Keys {
    result_prefix: String,
    group_prefix: String,
}

impl Keys {
    pub(super) fn new(global_prefix: &str) -> Self {
        let mut prefix = global_prefix.to_owned();
        // As in Celery (`_add_global_keyprefix`), a prefix gets an underscore unless it ends with a separator.
        if prefix.chars().last().is_some_and(|last| !":_-.".contains(last)) {
            prefix.push('_');
        }
        Keys {
            group_prefix: format!("{prefix}celery-taskset-meta-"),
            result_prefix: prefix + "celery-task-meta-",
        }
    }

    /// The key of a task's result.
    pub(super) fn result(&self, id: &str) -> String {
        format!("{}{id}", self.result_prefix)
    }

    /// The key of a saved group, or with a suffix one of the keys with which a chord is counted.
    pub(super) fn group(&self, id: &str, suffix: &str) -> String {
        format!("{}{id}{suffix}", self.group_prefix)
    }

    /// The task of a result's key.
    pub(super) fn task_id<'a>(&self, key: &'a str) -> Option<&'a str> {
        key.strip_prefix(&self.result_prefix)
    }
}

/// The command that sets a key, which expires like a result.
pub(super) fn set(key: &str, value: impl ToSingleRedisArg, settings: &Settings) -> Cmd {
    let mut set = Cmd::set(key, value);
    if let Some(seconds) = settings.seconds() {
        set.arg("EX").arg(seconds);
    }
    set
}
