//! Selects the tasks for the command `failed`, among the failed tasks whose messages the broker keeps.

use std::collections::{BTreeSet, HashSet};
use std::convert::Infallible;

use celeriac_worker::failed::FailedTask;
use celeriac_worker::wall::now;
use clap::Args;

use crate::deployment::Deployment;
use crate::error::Error;
use crate::terminal::printable;
use crate::text::{counted, cut, duration};

/// Conditions, all of which a task meets.
#[derive(Debug, Default, Args)]
pub(super) struct Filter {
    /// Only tasks with this name; * stands for any text.
    #[arg(long)]
    pub name: Option<String>,
    /// Only tasks of these comma-separated queues. With an app, they count as its own.
    #[arg(long, value_name = "NAMES", value_delimiter = ',', value_parser = trimmed)]
    pub queue: Vec<String>,
    /// Only tasks that have failed since then, such as 2h or 2026-12-24T18:00Z. A time without a zone is in UTC.
    #[arg(long, value_name = "TIME", value_parser = since)]
    pub since: Option<f64>,
}

fn trimmed(text: &str) -> Result<String, Infallible> {
    Ok(text.trim().to_owned())
}

fn since(text: &str) -> Result<f64, String> {
    duration(text).map(|ago| now() - ago.as_secs_f64()).or_else(|reason| {
        let time = celeriac_protocol::time::parse(text).ok_or(format!("{reason}, or 2026-12-24T18:00Z"))?;
        Ok(time.timestamp_micros() as f64 / 1e6)
    })
}

/// Selects tasks, and remembers what it has left out.
pub(super) struct Selection<'a> {
    filter: &'a Filter,
    ids: HashSet<&'a String>,
    /// The app and its queues. Tasks of other apps on the same broker are *foreign*. Without it, none is.
    deployment: Option<Deployment>,
    /// The ids of the selected tasks, and of those that match but are another deployment's.
    selected: HashSet<String>,
    foreign: HashSet<String>,
    /// The queues of the foreign tasks, each with the app that the task states.
    foreign_queues: BTreeSet<String>,
    /// Whether the store has any task.
    has_seen: bool,
}

impl<'a> Selection<'a> {
    pub(super) fn new(filter: &'a Filter, ids: &'a [String], deployment: Option<&Deployment>) -> Self {
        Selection {
            filter,
            ids: ids.iter().collect(),
            deployment: deployment.map(|deployment| deployment.with(&filter.queue)),
            selected: HashSet::new(),
            foreign: HashSet::new(),
            foreign_queues: BTreeSet::new(),
            has_seen: false,
        }
    }

    /// Whether the task matches, and belongs to the app.
    pub(super) fn takes(&mut self, task: &FailedTask) -> bool {
        let (Filter { name, queue, since }, headers) = (self.filter, &task.message.headers);
        self.has_seen = true;
        // A pattern may match the real name or the `shadow` name, which the monitor shows.
        let is_match =
            name.as_ref().is_none_or(|name| fits(name, &headers.task) || fits(name, headers.name()))
                && (queue.is_empty() || queue.contains(&task.queue))
                && since.is_none_or(|since| task.failed >= since)
                && (self.ids.is_empty() || self.ids.contains(&headers.id));
        let is_own =
            self.deployment.as_ref().is_none_or(|own| own.owns(task.app.as_deref(), Some(&task.queue)));
        if is_match && is_own {
            self.selected.insert(headers.id.clone());
        } else if is_match {
            self.foreign.insert(headers.id.clone());
            let app = task.app.as_ref().map(|app| format!(" (app {app})"));
            self.foreign_queues.insert(task.queue.clone() + &app.unwrap_or_default());
        }
        is_match && is_own
    }

    /// The number of selected tasks. One that was delivered twice is kept twice, and counts once.
    pub(super) fn count(&self) -> u64 {
        self.selected.len() as u64
    }

    /// Why nothing is selected, if that is so and no id was given.
    pub(super) fn why_empty(&self) -> Option<String> {
        let Filter { name, queue, since } = self.filter;
        let reason = match (name, queue.is_empty() && since.is_none()) {
            (Some(name), true) if self.foreign.is_empty() => format!("No kept task has the name {name:?}."),
            _ if !self.foreign.is_empty() => "No kept task of this app matches.".to_owned(),
            (None, true) if !self.has_seen => {
                "No failed tasks are kept. Workers keep them with the setting celeriac_keep_failed, or with results \
                 in the broker's PostgreSQL database."
                    .to_owned()
            }
            _ => "No kept task matches.".to_owned(),
        };
        (self.selected.is_empty() && self.ids.is_empty()).then_some(reason)
    }

    /// A warning about the foreign tasks that matched, if there were any.
    pub(super) fn left_out(&self) -> Option<String> {
        let queues = Vec::from_iter(self.foreign_queues.iter().map(String::as_str)).join(", ");
        (!self.foreign.is_empty()).then(|| {
            format!(
                "Left out {} of other apps, or of queues that this app does not name: {}. Name its further queues \
                 with --queue. With -b URL instead of the app, the command reaches all tasks.",
                counted(self.foreign.len() as u64, "task"),
                printable(&cut(&queues, 500), /* has_lines */ false)
            )
        })
    }

    /// Fails unless each given id was selected.
    pub(super) fn check_ids(&self) -> Result<(), Error> {
        let missing = self.ids.iter().filter(|id| !self.selected.contains(**id));
        let missing = Vec::from_iter(missing.map(|id| id.as_str()).collect::<BTreeSet<_>>());
        let ids = printable(&missing.join(", "), /* has_lines */ false);
        let task = if self.foreign.is_empty() { "task" } else { "task of this app" };
        let reason = format!("no {task} is kept with the id {ids}; see `failed list`");
        missing.is_empty().then_some(()).ok_or(Error::Refused(reason))
    }
}

/// Whether a text fits a pattern in which `*` stands for any text.
fn fits(pattern: &str, text: &str) -> bool {
    let Some((start, rest)) = pattern.split_once('*') else { return pattern == text };
    let (middle, end) = rest.rsplit_once('*').unwrap_or(("", rest));
    let inside = text.strip_prefix(start).and_then(|text| text.strip_suffix(end));
    inside.is_some_and(|inside| {
        middle.split('*').try_fold(inside, |rest, part| Some(rest.split_once(part)?.1)).is_some()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_star_stands_for_any_text() {
        for pattern in ["mail.send", "*", "mail.*", "*.send", "m*l*s*d", "**mail.send*"] {
            assert!(fits(pattern, "mail.send"), "{pattern}");
        }
        for pattern in ["", "mail", "mail.?end", "*mail", "mail.s*send", "*s*l*"] {
            assert!(!fits(pattern, "mail.send"), "{pattern}");
        }
    }
}
