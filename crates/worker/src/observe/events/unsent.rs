//! Events that wait to be sent, in a bounded queue.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};

use celeriac_broker::lock::lock;
use celeriac_protocol::event::Event;

use crate::base::log_target;
use crate::metrics::counters::Counters;

/// The group of events that are sent together.
pub(super) const TASKS: &str = "task";
/// The most events in one message.
const BATCH: usize = 100;
/// The most events that wait; the oldest are dropped first.
const LIMIT: usize = 10_000;

/// The events that wait, oldest first.
pub(super) struct UnsentEvents {
    events: Mutex<VecDeque<Event>>,
    counters: Arc<Counters>,
}

impl UnsentEvents {
    pub(super) fn new(counters: Arc<Counters>) -> Self {
        UnsentEvents { events: Mutex::default(), counters }
    }

    /// Adds an event. Returns whether it is the only one.
    pub(super) fn push(&self, event: Event) -> bool {
        let mut events = lock(&self.events);
        if events.len() >= LIMIT {
            events.pop_front();
            self.drop_one();
        }
        events.push_back(event);
        events.len() == 1
    }

    pub(super) fn is_empty(&self) -> bool {
        lock(&self.events).is_empty()
    }

    /// Takes the next message: several events of tasks, or one other event.
    pub(super) fn take(&self) -> Batch<'_> {
        let mut events = lock(&self.events);
        let tasks = events.iter().take(BATCH).take_while(|event| event.group() == TASKS).count();
        let count = tasks.max(1).min(events.len());
        Batch { unsent: self, events: events.drain(..count).collect() }
    }

    fn put_back(&self, batch: Vec<Event>) {
        let mut events = lock(&self.events);
        for event in batch.into_iter().rev() {
            if events.len() >= LIMIT {
                self.drop_one();
            } else {
                events.push_front(event);
            }
        }
    }

    fn drop_one(&self) {
        if self.counters.events_dropped.value() == 0 {
            tracing::warn!(target: log_target::UNSENT_EVENTS, "more than {LIMIT} events are waiting for the broker; dropping the oldest");
        }
        self.counters.events_dropped.count();
    }
}

/// Events that are being sent. If it is dropped before that, they wait again.
pub(super) struct Batch<'a> {
    unsent: &'a UnsentEvents,
    pub(super) events: Vec<Event>,
}

impl Batch<'_> {
    pub(super) fn sent(mut self) {
        self.events.clear();
    }
}

impl Drop for Batch<'_> {
    fn drop(&mut self) {
        self.unsent.put_back(std::mem::take(&mut self.events));
    }
}

#[cfg(test)]
mod tests {
    use celeriac_protocol::{Map, Value};

    use super::*;

    fn event(number: usize) -> Event {
        Event {
            kind: "task-test".into(),
            hostname: "w1@test".to_owned(),
            utcoffset: None,
            pid: None,
            clock: None,
            timestamp: 0.0,
            fields: Map::from_iter([("number", Value::from(number as i64))]),
        }
    }

    #[test]
    fn unsent_events_wait_again_within_bounds() {
        let unsent = UnsentEvents::new(Arc::default());
        for number in 0..=LIMIT {
            assert_eq!(unsent.push(event(number)), number == 0);
        }
        drop(unsent.take());
        assert_eq!((lock(&unsent.events).len(), unsent.counters.events_dropped.value()), (LIMIT, 1));
        let oldest = unsent.take();
        assert_eq!(oldest.events[0].fields.get("number"), Some(&Value::Int(1)));
        oldest.sent();
        assert_eq!(lock(&unsent.events).len(), LIMIT - BATCH);
    }
}
