//! Entries (periodic tasks), and the ids that scheduler instances derive from them. All releases must derive the same.
//!
//! During a deploy, instances may define an entry differently. Each such definition is a form of that entry.

use uuid::Uuid;

use crate::schedule::Schedule;
use crate::time::Time;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    /// Its name, which is unique in its schedule.
    pub name: String,
    pub task: String,
    pub schedule: Schedule,
    /// Tells it from an entry of the same name, task and schedule with other arguments or another queue.
    pub details: String,
    /// The queue, exchange and routing key of its tasks. Entries with the same name and destination are forms of one
    /// entry, and only the newest form runs. With `None`, the entry runs beside all others of its name.
    pub destination: Option<String>,
    /// The queue of its tasks, if known. By it, commands tell the entries of staging from those of production.
    pub queue: Option<String>,
    /// The time that counts as its last run if the broker has none. By default, that is the start of the instance.
    pub start: Option<Time>,
    /// The last run and the number of runs, taken over from another scheduler. A later run in the broker wins.
    pub imported: Option<(Time, u64)>,
}

impl Entry {
    /// An entry that has never run.
    pub fn new(name: String, task: String, schedule: Schedule, details: String) -> Self {
        Entry { name, task, schedule, details, destination: None, queue: None, start: None, imported: None }
    }

    /// A hash of the name and the destination, which all forms of this entry share. It is empty without a destination.
    pub(crate) fn identity(&self) -> String {
        self.destination.as_ref().map(|destination| digest([&*self.name, destination])).unwrap_or_default()
    }

    /// A hash of this form of the entry. Its row in the ledger has this id.
    pub(crate) fn id(&self, app: &str) -> String {
        digest([app, &self.name, &self.task, &self.schedule.to_string(), &self.details])
    }
}

/// Identifies an app on its broker. Many apps have the same name, and differ in their queue.
pub fn app_id(name: &str, default_queue: &str) -> String {
    if default_queue == "celery" { name.to_owned() } else { format!("{name}/{default_queue}") }
}

/// The id of the task for a run. `entry` is the entry's id. `kind` says what the time `due` is: a scheduled time
/// (`due`), that of an operator's request (`requested`), or the last run of a custom schedule (`after`).
pub(crate) fn task_id(entry: &str, kind: &str, due: Time) -> String {
    uuid([entry, kind, &due.to_string()]).to_string()
}

/// The name of one of an app's ledgers. It includes the app's name, for operators who look at the broker. `part` is
/// empty for the ledger of last runs, and otherwise identifies an election.
pub(crate) fn ledger_name(app: &str, part: &str) -> String {
    let readable: String = app.chars().filter(char::is_ascii_alphanumeric).take(40).collect();
    format!("beat.{readable}.{}", digest([app, part]))
}

/// A hash of the parts, as sixteen hexadecimal digits.
pub(crate) fn digest<'a>(parts: impl IntoIterator<Item = &'a str>) -> String {
    let (high, low) = uuid(parts).as_u64_pair();
    format!("{:016x}", high ^ low)
}

fn uuid<'a>(parts: impl IntoIterator<Item = &'a str>) -> Uuid {
    parts.into_iter().fold(Uuid::NAMESPACE_OID, |before, part| Uuid::new_v5(&before, part.as_bytes()))
}
