//! Counts by queue the tasks that a worker says it holds, for the metric of due tasks (`due.rs`). No I/O.

use std::collections::BTreeMap;

use celeriac_protocol::{Event, Value};

/// The most queues of one heartbeat, and the longest name.
const MAX_QUEUES: usize = 100;
const MAX_NAME: usize = 255;

/// The tasks of one queue that wait for their ETA. `first` is the earliest ETA, in seconds since 1970.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct Countdowns {
    pub count: u64,
    pub first: f64,
}

#[derive(Debug, Default)]
pub(crate) struct Held {
    /// For each queue, the number of tasks that run or are due, and the tasks that wait for their ETA.
    pub queues: BTreeMap<String, (u64, Option<Countdowns>)>,
    pub at: f64,
    /// Whether a heartbeat has stated the counts. Otherwise they come from answers to remote control.
    pub is_from_heartbeat: bool,
}

impl Held {
    /// Reads the field `celeriac_held`, which has `[due, countdowns, first ETA]` for each queue.
    pub(super) fn stated(heartbeat: &Event, now: f64) -> Option<Self> {
        let rows = heartbeat.fields.get("celeriac_held")?.as_map().filter(|rows| rows.len() <= MAX_QUEUES)?;
        // A count must fit into 32 bits, so that sums of counts cannot overflow.
        let number = |value: &Value| u32::try_from(value.as_i64()?).ok().map(u64::from);
        let read = |(queue, row): (&str, &Value)| {
            let [due, count, first, ..] = row.as_list()? else { return None };
            let countdowns =
                number(count).zip(first.as_f64()).map(|(count, first)| Countdowns { count, first });
            let due = number(due)?;
            (queue.len() <= MAX_NAME).then(|| (queue.to_owned(), (due, countdowns)))
        };
        Some(Held { queues: rows.iter().map(read).collect::<Option<_>>()?, at: now, is_from_heartbeat: true })
    }

    /// Counts the tasks in answers to `reserved` and `active`. These name no queue, so a task counts for the queue that its
    /// routing key names, or else for each queue of its worker.
    pub(super) fn answered<'a>(tasks: impl Iterator<Item = &'a Value>, queues: &[String], now: f64) -> Self {
        let mut counts: BTreeMap<_, _> = queues.iter().map(|queue| (queue.as_str(), 0)).collect();
        let mut unplaced = 0;
        for task in tasks {
            let delivery = task.as_map().and_then(|task| task.get("delivery_info")?.as_map());
            let key = delivery.and_then(|delivery| delivery.get("routing_key")?.as_str());
            *key.and_then(|key| counts.get_mut(key)).unwrap_or(&mut unplaced) += 1;
        }
        let counts = counts.into_iter().map(|(queue, count)| (queue.to_owned(), (count + unplaced, None)));
        let queues = counts.filter(|(_, (count, _))| *count > 0).collect();
        Held { queues, at: now, is_from_heartbeat: false }
    }
}
