//! Runs the steps of a worker: starts them, starts them again after each loss of the connection, and stops
//! them (`celery/worker/consumer/consumer.py`). `shared/lifecycle.rs` has the diagram of the states.

use std::sync::Arc;
use std::time::Duration;

use celeriac_broker::Error;
use futures_util::FutureExt;
use tokio::time::Instant;

use super::blueprint::Blueprint;
use crate::acks::Owed;
use crate::base::offload;
use crate::base::reconnect::{self, Reconnect};
use crate::base::shutdown::Shutdown;
use crate::error::WorkerError;
use crate::execute::Executor;
use crate::request::{RequestInfo, Stage};
use crate::shared::Consumer;
use crate::shared::lifecycle::State;

/// A connection that has ended says so within this time.
const CLOSED_WITHIN: Duration = Duration::from_millis(100);
/// How long the result store may take to store the last revoked or lost tasks.
const STORE_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a warm shutdown waits for each batch of revoked tasks. A busy store takes seconds for one, but Docker
/// and supervisord kill a worker after 10 s.
const WARM_STORE_TIMEOUT: Duration = Duration::from_secs(8);
/// How long a cold shutdown waits for a silent broker.
const COLD_SILENCE: Duration = Duration::from_secs(30);
/// The same for any shutdown that has only messages left to return. Kubernetes kills a worker after 30 s.
const HOLDING_SILENCE: Duration = Duration::from_secs(25);
/// The same for a worker that holds nothing.
const IDLE_SILENCE: Duration = Duration::from_secs(5);
/// Celery's pauses between attempts to connect grow by this step, up to this limit (`ensure_connection` in kombu).
const RETRY_STEP: Duration = Duration::from_secs(2);
const RETRY_LIMIT: Duration = Duration::from_secs(32);
/// How long a Python app's worker retries a login that RabbitMQ refuses: a new node may not have imported its users
/// yet. Then it exits, as Celery's does at once, so that a restart can read a changed password.
const REFUSAL_TIMEOUT: Duration = Duration::from_secs(45);

/// Consumes until a shutdown is requested or an error makes a retry useless, then drains and stops. Logs
/// states that take long.
pub(super) async fn run(consumer: &Arc<Consumer>, blueprint: &mut Blueprint) -> Result<(), WorkerError> {
    let running = async {
        let outcome = consume(consumer, blueprint).await;
        if let Err(error) = &outcome {
            // Rust tasks that wait for the broker would wait forever. Those of a Python app finish, as in Celery.
            let is_python_app = consumer.installed.exists;
            let may_finish = is_python_app || !consumer.reconnects; // that is `broker_connection_retry`
            consumer.shutdown.request(if may_finish { Shutdown::Warm } else { Shutdown::Cold });
            if may_finish && consumer.requests.count(Stage::Active) > 0 {
                tracing::error!("The worker exits when its running tasks have ended: {error}");
            }
        }
        consumer.lifecycle.enter(State::Draining);
        let waits_on_idle = outcome.is_ok() && consumer.settings.soft_shutdown_on_idle;
        let was_connected = matches!(outcome, Ok(State::Consuming));
        drain_and_stop(consumer, blueprint, waits_on_idle, was_connected).await;
        consumer.lifecycle.enter(State::Stopped);
        outcome.map(drop)
    };
    tokio::select! {
        biased;
        outcome = running => outcome,
        never = consumer.lifecycle.log_long_states() => never,
        never = leave_silent_brokers(consumer) => never,
    }
}

/// Aborts silent connections during a shutdown. A warm shutdown waits without limit only while tasks run, or while the
/// worker owes the broker acknowledgements or has unsent writes, since a task could then be lost or repeated.
async fn leave_silent_brokers(consumer: &Consumer) -> ! {
    consumer.shutdown.reached(Shutdown::Warm).await;
    let (pool, mut has_given_up) = (&consumer.pool, false);
    loop {
        let has_ended = pool.executor.load() == 0 && pool.outbox.is_empty();
        let max_silence = match (consumer.requests.owed(), consumer.shutdown.current()) {
            (Owed::Nothing, _) if has_ended => IDLE_SILENCE,
            (Owed::Messages, _) if has_ended => HOLDING_SILENCE,
            (_, Shutdown::Cold | Shutdown::Now) => COLD_SILENCE,
            _ => Duration::MAX,
        };
        let connections =
            [consumer.broker.current(), consumer.control_broker().current()].into_iter().flatten();
        for silent in connections.filter(|connection| connection.silence() >= max_silence) {
            if !std::mem::replace(&mut has_given_up, true) {
                tracing::warn!("The broker does not answer: the worker exits without it");
            }
            silent.abort();
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}

/// Keeps the steps running until a shutdown is requested. Returns whether it was connecting or consuming then.
async fn consume(consumer: &Arc<Consumer>, blueprint: &mut Blueprint) -> Result<State, WorkerError> {
    let shutdown = &consumer.shutdown;
    let mut was_ready = false;
    loop {
        tokio::select! {
            biased;
            started = start(consumer, blueprint, was_ready) => started?,
            () = shutdown.reached(Shutdown::Warm) => {
                // Tasks run while the later steps start.
                return Ok(match consumer.lifecycle.state() {
                    State::Starting(step) if blueprint.precedes("Tasks", step) => State::Consuming,
                    _ => State::Connecting,
                });
            }
        }
        consumer.lifecycle.enter(State::Consuming);
        was_ready = true;
        let error = tokio::select! {
            error = consumer.broker.lost() => error,
            () = shutdown.reached(Shutdown::Warm) => return Ok(State::Consuming),
        };
        consumer.requests.disconnected(&error); // tells the running tasks of a `consumer_timeout`
        consumer.lifecycle.enter(State::Connecting);
        // After Redis has lost its data, the worker always reconnects: Celery's would not even notice the loss.
        let reconnects = consumer.reconnects || error.is_data_loss();
        if reconnects {
            tracing::warn!(
                "consumer: Connection to broker lost. Trying to re-establish the connection... ({error})"
            );
        } else {
            tracing::error!(
                "Retrying to re-establish a connection to the message broker after a connection loss has been disabled \
                 (app.conf.broker_connection_retry=False). Shutting down..."
            );
        }
        blueprint.stop().await;
        // After a loss of data, the worker keeps its tasks, because the broker cannot deliver them again.
        if !error.is_data_loss() {
            discard_void_requests(consumer);
        }
        if !error.is_recoverable() || !reconnects {
            return Err(error.into());
        }
    }
}

/// Starts the steps, again and again until that succeeds (`celery/worker/consumer/consumer.py`, `connect`).
///
/// It tries more often than Celery. Only the attempts at Celery's times count for `broker_connection_max_retries`, so it
/// outlasts the same outages.
async fn start(consumer: &Arc<Consumer>, blueprint: &mut Blueprint, was_ready: bool) -> Result<(), Error> {
    let settings = &consumer.settings;
    let mut reconnect = Reconnect::new(consumer.broker.transport.clone());
    let (mut tries, mut next_counted) = (0, Instant::now());
    let mut first_refusal = None;
    consumer.broker.set_broker_was_down(false);
    if was_ready {
        reconnect::spread().await; // a random pause, so that workers do not all log in at once
    }
    loop {
        let counts = Instant::now() >= next_counted;
        let error = match blueprint.start(consumer, |state| consumer.lifecycle.enter(state)).await {
            Ok(()) => return Ok(()),
            Err(error) => error,
        };
        consumer.lifecycle.enter(State::Connecting);
        // The step that failed may come after the one that consumes.
        discard_void_requests(consumer);
        let may_retry = was_ready || settings.connection_retry_on_startup;
        let has_tries = !counts || settings.connection_max_retries.is_none_or(|limit| tries < limit);
        first_refusal = is_refused_login(&error).then(|| first_refusal.unwrap_or_else(Instant::now));
        // `installed.exists` means that the worker runs a Python app.
        let needs_restart =
            consumer.installed.exists && first_refusal.is_some_and(|at| at.elapsed() >= REFUSAL_TIMEOUT);
        if !error.is_recoverable() || !may_retry || !has_tries || needs_restart {
            return Err(error);
        }
        if counts {
            tries += 1;
            next_counted = Instant::now() + RETRY_LIMIT.min(RETRY_STEP * tries);
        }
        let pause = reconnect.pause().min(next_counted - Instant::now());
        let limit = settings.connection_max_retries.map(|limit| format!("/{limit}")).unwrap_or_default();
        tracing::error!(
            "consumer: {error}. Trying again in {:.2} seconds... ({tries}{limit})",
            pause.as_secs_f64()
        );
        // `wait` says whether the broker was unreachable. Mingle then knows that the others were cut off too.
        consumer.broker.set_broker_was_down(reconnect.wait(pause).await);
    }
}

/// Only RabbitMQ's refusal ends Celery's worker. It retries that of Redis.
fn is_refused_login(error: &Error) -> bool {
    matches!(error, Error::Connect { reason, .. } if reason.contains("ACCESS_REFUSED"))
}

/// Discards requests that the broker delivers again because their connection is lost.
fn discard_void_requests(consumer: &Consumer) {
    let executor = &consumer.pool.executor;
    executor.discard_waiting();
    if consumer.settings.cancel_on_connection_loss {
        executor.cancel_late();
    }
}

/// Ends the worker in this order: no new tasks, the running ones until the deadline, then all steps. The
/// steps that send stop before those that receive. With `waits_on_idle`, a soft shutdown takes its whole time
/// even if no task runs (`celery/worker/worker.py`, `wait_for_soft_shutdown`).
async fn drain_and_stop(
    consumer: &Consumer,
    blueprint: &mut Blueprint,
    waits_on_idle: bool,
    was_connected: bool,
) {
    let executor: &dyn Executor = &*consumer.pool.executor;
    let (returned, outbox) = (&consumer.requests.returned, &consumer.pool.outbox);
    // `returned` collects the tasks that go back to their queues, for the log. `outbox` has the unsent writes.
    returned.begin();
    blueprint.quiet().await; // the steps stop taking new work
    executor.discard_waiting();
    returned.log();
    let retries =
        if consumer.installed.retries_forever { u32::MAX } else { consumer.producer.settings().max_retries };
    let may_end_early = async {
        executor.idle().await;
        outbox.empty().await;
        !waits_on_idle || consumer.shutdown.current() < Shutdown::Cold
    };
    tokio::select! {
        biased;
        true = may_end_early => {}
        () = deadline(consumer, waits_on_idle) => {}
        never = outbox.give_up_when_stuck(retries, || executor.load(), || end_stuck_tasks(consumer)) => never,
    }
    outbox.last_chance().await; // waits a moment for the writes of tasks that have left their slots
    // What still runs or waits now is cancelled.
    if executor.load() > 0 || !outbox.is_empty() {
        executor.poll_started(); // an executor may not have noticed the latest starts yet
        abandon_early(consumer);
    }
    consumer.pool.cancel().await;
    if let Some(log) = &consumer.recovery {
        // If this worker is the judge, the write lock waits for its current verdicts, which need the connection.
        drop(tokio::time::timeout(STORE_TIMEOUT, log.judging.write()).await);
    }
    let is_connected = was_connected && consumer.broker.lost().now_or_never().is_none();
    blueprint.stop().await;
    // After a clean close the broker has all acknowledgements, so the state file need not remember them.
    if is_connected && consumer.settings.statedb.is_some() {
        let requests = consumer.requests.clone();
        offload::blocking(move || requests.acknowledged.confirm()).await;
    }
    returned.log();
    wait_for_revoked_results(consumer).await;
}

/// Ends the early tasks whose writes a shutdown is about to give up.
async fn end_stuck_tasks(consumer: &Consumer) {
    // Without a connection, no other worker learns of these tasks. So their sends fail here, as they would in Celery.
    let closed = async { Some(consumer.broker.current().ok()?.closed().await) };
    if tokio::time::timeout(CLOSED_WITHIN, closed).await.is_ok() {
        let ids = early_tasks(consumer).map(|info| info.headers.id.clone());
        consumer.pool.outbox.fail_messages(ids.collect()).await;
    }
    // An executor for Python tasks abandons its stuck ones by itself.
    if consumer.pool.is_native {
        abandon_early(consumer);
    }
}

/// Leaves it to other workers to fail the early tasks.
fn abandon_early(consumer: &Consumer) {
    early_tasks(consumer).for_each(|info| info.progress.abandon());
}

/// The tasks that have started and never return to their queues.
fn early_tasks(consumer: &Consumer) -> impl Iterator<Item = Arc<RequestInfo>> {
    consumer.requests.at(Stage::Active).into_iter().filter(|info| !info.policy.acks_late)
}

async fn wait_for_revoked_results(consumer: &Consumer) {
    let results = &consumer.revoked_results;
    let left = tokio::select! {
        left = results.settled(WARM_STORE_TIMEOUT) => left,
        () = consumer.shutdown.reached(Shutdown::Cold) => results.settled(STORE_TIMEOUT).await,
    };
    if left > 0 {
        tracing::warn!("The result store is not responding: {left} revoked tasks were not marked as revoked");
    }
}

/// Waits until running tasks must be cancelled: on a cold shutdown, after `worker_soft_shutdown_timeout`.
async fn deadline(consumer: &Consumer, waits_on_idle: bool) {
    let shutdown = &consumer.shutdown;
    shutdown.reached(Shutdown::Cold).await;
    let timeout = consumer.settings.soft_shutdown_timeout;
    if !timeout.is_zero()
        && (waits_on_idle || consumer.pool.executor.load() > 0 || !consumer.pool.outbox.is_empty())
    {
        tracing::warn!("Initiating Soft Shutdown, terminating in {} seconds", timeout.as_secs_f64());
        tokio::select! {
            () = tokio::time::sleep(timeout) => {}
            () = shutdown.reached(Shutdown::Now) => {}
        }
    }
}
