//! Finds the calls that the app's real workers would not run.

use std::collections::BTreeSet;

use celeriac_broker::Exchange;

use crate::App;

/// The tasks that each worker adds to those of its app.
const BUILT_IN: [&str; 4] = ["celery.accumulate", "celery.chord_unlock", "celery.map", "celery.starmap"];

/// A task, and the exchange and the routing key to which it was sent.
pub(super) struct Destination {
    task: String,
    exchange: String,
    key: String,
}

impl Destination {
    pub(super) fn new((task, exchange, key): (String, String, String)) -> Self {
        Destination { task, exchange, key }
    }

    /// Returns the text for a test's failure if no worker would get this task of the app. `others` are the queues and
    /// exchanges that `TestApp::with_worker_for` has named.
    pub(super) fn unconsumed(&self, app: &App, others: &BTreeSet<String>) -> Option<String> {
        let Destination { task, exchange, key } = self;
        // Another program may consume a task that this one lacks, or that an exported Python app has too.
        if !self.is_registered(app) || app.python_runs(task) {
            return None;
        }
        let consumed = app.settings().consumed();
        let mut queues = consumed.iter().chain(others);
        if exchange.is_empty() {
            return queues.all(|queue| queue != key).then(|| {
                format!(
                    "{task} was sent to the queue {key}, which the app's workers do not consume. List all their queues \
                     in task_queues. If a worker gets it by -Q, call .with_worker_for([{key:?}]) on the TestApp."
                )
            });
        }
        let queues: Vec<_> = queues.map(|name| app.settings().queues.queue(Some(name))).collect();
        let bindings = queues.iter().flat_map(|queue| {
            let further = queue.bindings.iter().map(|(exchange, key)| (exchange, key));
            further.chain([(&queue.exchange, &queue.routing_key)])
        });
        let bound: Vec<(&Exchange, _)> = bindings.filter(|(bound, _)| bound.name == *exchange).collect();
        // Sending to an exchange that nobody has declared fails by itself.
        let is_dropped =
            !bound.is_empty() && !bound.iter().any(|(bound, pattern)| bound.kind.matches(pattern, key));
        (is_dropped && !others.contains(exchange)).then(|| {
            format!(
                "{task} was sent to the exchange {exchange} with the routing key {key:?}, which reaches no queue of the \
                 app's workers. Send it to a queue, or call .with_worker_for([{exchange:?}]) on the TestApp."
            )
        })
    }

    /// Returns the text for a test's failure if the app's workers would get this task, and discard it as unknown.
    pub(super) fn unregistered(&self, app: &App, others: &BTreeSet<String>) -> Option<String> {
        let Destination { task, exchange, key } = self;
        let is_received = exchange.is_empty() && app.settings().consumed().contains(key);
        let has_other_worker = others.contains(key)
            || app.config().celeriac_wait_for_unknown.is_some_and(|wait| !wait.is_zero());
        (is_received && !self.is_registered(app) && !has_other_worker).then(|| {
            format!(
                "{task} is not registered, so the app's workers discard it from the queue {key}. Add it with .task(..), \
                 or route it to the queue of its own program. If another worker consumes this queue, call \
                 .with_worker_for([{key:?}]) on the TestApp."
            )
        })
    }

    fn is_registered(&self, app: &App) -> bool {
        app.registry().task(&self.task).is_some() || BUILT_IN.contains(&&*self.task)
    }
}
