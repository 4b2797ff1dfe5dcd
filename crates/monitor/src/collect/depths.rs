//! Asks the broker how many messages wait in each queue.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use celeriac_broker::Error;
use celeriac_worker::wall::now;

use crate::monitor::Monitor;

pub(super) async fn follow(monitor: Arc<Monitor>) {
    let mut next_search = Instant::now();
    loop {
        if monitor.is_watched() && Instant::now() >= next_search {
            let start = Instant::now();
            let _ = tokio::time::timeout(Duration::from_secs(10), search(&monitor)).await;
            // On Redis it reads the names of all keys.
            next_search = start + (start.elapsed() * 100).max(Duration::from_secs(30));
        }
        let start = Instant::now();
        for name in names(&monitor) {
            let depth = tokio::time::timeout(Duration::from_secs(10), sample(&monitor, &name)).await;
            let depth = depth
                .ok()
                .and_then(|depth| depth.inspect_err(|error| tracing::debug!("{name}: {error}")).ok());
            monitor.live().queues.sample(&name, depth, now());
        }
        // Many queues take at most a fifth of the time.
        tokio::time::sleep((start.elapsed() * 4).min(Duration::from_secs(20))).await;
        monitor.pause(2, 20).await;
    }
}

/// Finds queues with messages that nobody has named. RabbitMQ does not list its queues.
async fn search(monitor: &Monitor) -> Result<(), Error> {
    let bindings = monitor.client.producer().publisher().connection().await?.bindings().await?;
    let events = &monitor.client.parts.settings.events.queue.name;
    let is_internal =
        |name: &str| name.ends_with(".pidbox") || name.starts_with(events) || name.starts_with("celeriac.");
    for name in BTreeSet::from_iter(bindings.into_iter().map(|binding| binding.queue)) {
        let is_new = !is_internal(&name) && !monitor.live().queues.0.contains_key(&name);
        // The queue of a client's results has a UUID as its name.
        if is_new && name.parse::<uuid::Uuid>().is_err() && depth(monitor, &name).await? > 0 {
            monitor.live().queues.name(&name, now());
        }
    }
    Ok(())
}

/// The queues of the app, of the workers and of recent tasks.
fn names(monitor: &Monitor) -> Vec<String> {
    let (live, settings) = (&mut *monitor.live(), &monitor.client.producer().settings().queues);
    let consumed: BTreeSet<_> =
        live.cluster.online().flat_map(|(_, worker)| worker.queues.iter().flatten()).collect();
    let of_app = settings
        .known
        .iter()
        .map(|queue| queue.name())
        .chain(settings.known.is_empty().then_some(&*settings.default));
    for name in of_app.chain(live.paused.keys().chain(consumed).map(String::as_str)) {
        live.queues.name(name, now());
    }
    live.queues.0.keys().cloned().collect()
}

/// Like [`depth`], but it seldom asks RabbitMQ for a queue that has long been missing.
async fn sample(monitor: &Monitor, name: &str) -> Result<u64, Error> {
    let is_missing = {
        let live = monitor.live();
        live.queues.0.get(name).is_some_and(|queue| queue.absence.lasts(now()))
            && !live.cluster.online().any(|(_, worker)| worker.consumes(name))
    };
    if is_missing {
        return Ok(0);
    }
    let length = length(monitor, name).await?;
    let is_amqp = monitor.client.producer().publisher().transport().name() == "amqp";
    if let Some(queue) = monitor.live().queues.0.get_mut(name) {
        queue.absence.note(is_amqp && length.is_none(), now());
    }
    Ok(length.unwrap_or(0))
}

/// A queue that does not exist is empty.
pub async fn depth(monitor: &Monitor, queue: &str) -> Result<u64, Error> {
    Ok(length(monitor, queue).await?.unwrap_or(0))
}

async fn length(monitor: &Monitor, queue: &str) -> Result<Option<u64>, Error> {
    let publisher = monitor.client.producer().publisher();
    let connection = publisher.connection().await?;
    match connection.queue_len(queue).await {
        Err(Error::NotFound(_)) => Ok(None),
        length => {
            publisher.notice(&connection, &length).await;
            length.map(Some)
        }
    }
}
