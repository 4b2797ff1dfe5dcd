//! Options of Celery's worker that have no effect in a Rust program.

use super::error::Error;
use super::options::Given;

/// Refuses options that would mislead if they were ignored.
///
/// # Errors
/// [`Error::Usage`] with the reason.
pub(super) fn refuse(options: &Given) -> Result<(), Error> {
    let refused = [
        (options.flag("detach"), "-D: use systemd or `setsid -f` instead, with -f and --pidfile"),
        (options.has("uid"), "--uid: start the worker as that user"),
        (options.has("gid"), "--gid: start the worker in that group"),
    ];
    match refused.into_iter().find(|(given, _)| *given) {
        Some((_, why)) => Err(Error::Usage(why.to_owned())),
        None => Ok(()),
    }
}

/// A line for the log about each option that is ignored.
pub(super) fn notes(options: &Given) -> Vec<String> {
    let mut notes = Vec::new();
    if let Some(pool) = options.value::<String>("pool").filter(|pool| pool != "tokio") {
        notes.push(format!(
            "-P {pool}: Rust tasks have only one pool: async tasks run on tokio, blocking tasks on threads"
        ));
    }
    let ignored = [
        ("max-tasks-per-child", "--max-tasks-per-child: Rust tasks do not run in child processes"),
        ("max-memory-per-child", "--max-memory-per-child: Rust tasks do not run in child processes"),
        ("include", "-I: Rust tasks are compiled in, so there is nothing to import"),
        ("schedule-filename", "-s: the broker keeps the last runs of periodic tasks"),
        ("scheduler", "--scheduler: only Python apps have scheduler classes"),
    ];
    notes.extend(ignored.into_iter().filter(|(name, _)| options.has(name)).map(|(_, note)| note.to_owned()));
    notes
}
