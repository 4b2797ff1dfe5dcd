//! What a program's test does with its worker. These are no methods, because programs see those of [`Consumer`].

use std::time::Duration;

use super::consumer::Consumer;
use super::queues::Change;
use crate::request::Stage;

/// Moves the clock of a test's app ahead, and starts the countdowns that become due.
pub fn skip_time(consumer: &Consumer, time: Duration) {
    consumer.producer.skip_in_test(time);
    consumer.queues.notify(Change::Clock);
}

/// Whether the worker holds a task that does not wait for its ETA.
pub fn holds_due_tasks(consumer: &Consumer) -> bool {
    let mut has_one = false;
    consumer.requests.for_each(|info| has_one |= info.progress.stage() != Stage::Scheduled);
    has_one
}
