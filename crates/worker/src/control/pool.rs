//! Changes the size of the pool, and shuts the worker down.

use std::sync::Arc;

use celeriac_protocol::{Value, repr};

use super::arguments::{Arguments, cut};
use super::error::{Answer, invalid, nok, ok};
use crate::base::shutdown::Shutdown;
use crate::shared::{Change, Consumer};

const MAX_SLOTS: usize = 10_000;

pub(super) fn pool_grow(consumer: &Arc<Consumer>, mut arguments: Arguments) -> Answer {
    if consumer.pool.autoscaler.is_some() {
        return nok(
            "pool_grow is not supported with autoscale; change the limits with the autoscale command",
        );
    }
    let concurrency = consumer.pool.executor.concurrency();
    let more = concurrency.saturating_add(arguments.optional_count("n")?.unwrap_or(1));
    if more > MAX_SLOTS.max(concurrency) {
        return Err(invalid(format!("the pool can grow to {MAX_SLOTS} slots at most")));
    }
    if resize(consumer, more) < more {
        return Err(invalid("this pool cannot grow"));
    }
    ok("pool will grow")
}

pub(super) fn pool_shrink(consumer: &Arc<Consumer>, mut arguments: Arguments) -> Answer {
    if consumer.pool.autoscaler.is_some() {
        return nok(
            "pool_shrink is not supported with autoscale; change the limits with the autoscale command",
        );
    }
    let concurrency = consumer.pool.executor.concurrency();
    let fewer = concurrency.saturating_sub(arguments.optional_count("n")?.unwrap_or(1)).max(1);
    if concurrency == 1 {
        return Err(invalid("Can't shrink pool: it has only one slot"));
    }
    resize(consumer, fewer);
    ok("pool will shrink")
}

/// Resizes the pool, and returns its new size.
fn resize(consumer: &Consumer, concurrency: usize) -> usize {
    consumer.pool.executor.resize(concurrency);
    consumer.queues.notify(Change::Concurrency);
    consumer.pool.executor.concurrency()
}

pub(super) fn pool_restart(consumer: &Arc<Consumer>, _: Arguments) -> Answer {
    if !consumer.settings.pool_restarts {
        return Err(invalid("Pool restarts not enabled"));
    }
    consumer.pool.executor.restart();
    ok("reload started")
}

pub(super) fn autoscale(consumer: &Arc<Consumer>, mut arguments: Arguments) -> Answer {
    let Some(autoscaler) = &consumer.pool.autoscaler else {
        return Err(invalid("Autoscale not enabled"));
    };
    let bounds = autoscaler.bounds();
    let max = arguments.optional_count("max")?.unwrap_or(bounds.max);
    let min = arguments.optional_count("min")?.unwrap_or(bounds.min);
    if !(min.max(1)..=MAX_SLOTS).contains(&max) {
        return Err(invalid(format!(
            "invalid limits max={max} min={min}: max must be from 1 to {MAX_SLOTS}, and at least min"
        )));
    }
    autoscaler.update(max, min);
    consumer.queues.notify(Change::Concurrency);
    ok(format!("autoscale now max={max} min={min}"))
}

pub(super) fn shutdown(consumer: &Arc<Consumer>, mut arguments: Arguments) -> Answer {
    match arguments.take("msg") {
        Value::Null => tracing::warn!("Got shutdown from remote"),
        Value::String(message) => tracing::warn!("{}", cut(&message)),
        other => tracing::warn!("{}", repr::value(&other)),
    }
    consumer.shutdown.request(Shutdown::Warm);
    Ok(Value::Null)
}
