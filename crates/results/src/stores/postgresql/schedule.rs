//! When the watcher looks for each result. The longer a caller has waited, the rarer are its polls, whatever newer
//! callers do. A notification is never certain, so polls go on while the connection listens.

use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

use tokio::time::Instant;

/// The shortest and the longest pause between two polls of a task, without notifications and with them.
const PAUSES: (Duration, Duration) = (Duration::from_millis(2), Duration::from_millis(250));
const LISTENING_PAUSES: (Duration, Duration) = (Duration::from_millis(20), Duration::from_millis(500));
/// The server forgets after a minute that a task is awaited.
const RENEWAL: Duration = Duration::from_secs(40);

#[derive(Default)]
pub(super) struct Schedule {
    entries: HashMap<String, Entry>,
    /// The time of each entry's next poll.
    polls: BTreeSet<(Instant, String)>,
    /// The tasks that are new or notified. They do not wait for a poll.
    urgent: Vec<String>,
}

struct Entry {
    since: Instant,
    next_poll: Instant,
    /// When it has last asked for notifications.
    asked: Option<Instant>,
}

/// The tasks to look for now.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Look {
    pub(super) plain: Vec<String>,
    /// These also ask for notifications.
    pub(super) asking: Vec<String>,
}

impl Schedule {
    pub(super) fn add(&mut self, id: &str, now: Instant) {
        self.entries.entry(id.to_owned()).or_insert_with(|| {
            self.polls.insert((now, id.to_owned()));
            Entry { since: now, next_poll: now, asked: None }
        });
        self.hurry(id);
    }

    pub(super) fn hurry(&mut self, id: &str) {
        if self.entries.contains_key(id) {
            self.urgent.push(id.to_owned());
        }
    }

    pub(super) fn remove(&mut self, id: &str) {
        if let Some((id, entry)) = self.entries.remove_entry(id) {
            self.polls.remove(&(entry.next_poll, id));
        }
    }

    /// Makes all polls due, because notifications were missed.
    pub(super) fn poll_all(&mut self, now: Instant) {
        self.entries.values_mut().for_each(|entry| entry.next_poll = now);
        self.polls = self.entries.keys().map(|id| (now, id.clone())).collect();
    }

    /// Has all tasks ask for notifications again, on a new connection.
    pub(super) fn ask_again(&mut self) {
        self.entries.values_mut().for_each(|entry| entry.asked = None);
    }

    /// `None` if no task is left.
    pub(super) fn next_poll(&self) -> Option<Instant> {
        self.polls.first().map(|(time, _)| *time)
    }

    pub(super) fn take_urgent(&mut self) -> Vec<String> {
        let mut urgent = std::mem::take(&mut self.urgent);
        urgent.sort_unstable();
        urgent.dedup();
        urgent
    }

    /// The first tasks whose polls are due.
    pub(super) fn due(&self, now: Instant, limit: usize) -> Vec<String> {
        self.polls.iter().take_while(|(time, _)| *time <= now).take(limit).map(|(_, id)| id.clone()).collect()
    }

    /// Sets the next polls of the tasks that are looked for now. It does so before the look, which may never end.
    pub(super) fn begin(&mut self, ids: Vec<String>, now: Instant, listens: bool) -> Look {
        let ((shortest, longest), mut look) =
            (if listens { LISTENING_PAUSES } else { PAUSES }, Look::default());
        for id in ids {
            let Some(entry) = self.entries.get_mut(&id) else { continue };
            let next_poll = now + ((now - entry.since) / 4).clamp(shortest, longest);
            let mut poll = (std::mem::replace(&mut entry.next_poll, next_poll), id.clone());
            self.polls.remove(&poll);
            poll.0 = next_poll;
            self.polls.insert(poll);
            if listens && entry.asked.is_none_or(|asked| now - asked >= RENEWAL) {
                entry.asked = Some(now);
                look.asking.push(id);
            } else {
                look.plain.push(id);
            }
        }
        look
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_callers_do_not_hasten_the_polls_of_an_old_one() {
        let (mut schedule, start, mut polls, mut requests) = (Schedule::default(), Instant::now(), 0, 0);
        schedule.add("old", start);
        for step in 0..10_000 {
            let now = start + Duration::from_millis(10 * step);
            schedule.add("new", now);
            let ids = [schedule.take_urgent(), schedule.due(now, 10)].concat();
            let look = schedule.begin(ids, now, true);
            polls += look.plain.iter().filter(|id| *id == "old").count();
            requests += look.asking.iter().filter(|id| *id == "old").count();
            schedule.remove("new");
        }
        assert!((200..230).contains(&polls), "{polls} polls in 100 s");
        assert_eq!(requests, 3);
        schedule.remove("old");
        assert_eq!(schedule.next_poll(), None);
    }
}
