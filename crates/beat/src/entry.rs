//! Entries, and the ids that instances derive from them. All releases of celeriac must derive the same ids.
//!
//! During a deploy, instances may define an entry differently. Each such definition is a form of that entry.

use uuid::Uuid;

use crate::schedule::Schedule;
use crate::time::Time;

/// A periodic task.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    /// Its name, which is unique in its schedule.
    pub name: String,
    /// The name of its task.
    pub task: String,
    /// When it is due.
    pub schedule: Schedule,
    /// Tells it from an entry of the same name, task and schedule with other arguments or another queue.
    pub details: String,
    /// Where its tasks go. Entries with the same name and destination are forms of one entry, of which one runs. With
    /// `None`, it runs beside all others.
    pub destination: Option<String>,
    /// The queue of its tasks, if that is known. It tells commands which stage of an app has the entry.
    pub queue: Option<String>,
    /// The time that counts as its last run if the broker has none. By default, that is the start of the instance.
    pub start: Option<Time>,
    /// A last run from elsewhere, and the number of runs until then. It counts if the broker has no later one.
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

/// The id of the task for a run.
pub(crate) fn task_id(entry: &str, kind: &str, due: Time) -> String {
    uuid([entry, kind, &due.to_string()]).to_string()
}

/// The name of an app's ledger. It begins with the app, for those who look at the broker.
pub(crate) fn ledger_name(app: &str, part: &str) -> String {
    let readable: String = app.chars().filter(char::is_ascii_alphanumeric).take(40).collect();
    format!("beat.{readable}.{}", digest([app, part]))
}

/// Sixteen hexadecimal digits.
pub(crate) fn digest<'a>(parts: impl IntoIterator<Item = &'a str>) -> String {
    let (high, low) = uuid(parts).as_u64_pair();
    format!("{:016x}", high ^ low)
}

fn uuid<'a>(parts: impl IntoIterator<Item = &'a str>) -> Uuid {
    parts.into_iter().fold(Uuid::NAMESPACE_OID, |before, part| Uuid::new_v5(&before, part.as_bytes()))
}
