//! Warns of workers that take tasks from the same queues and do not obey limits: Celery's, or those without the store.

use std::collections::BTreeMap;
use std::time::Duration;

use celeriac_broker::backoff::random;
use celeriac_broker::lock::lock;
use celeriac_limits::Query;
use celeriac_protocol::Value;
use celeriac_protocol::control::Request;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::broker::topology::decode;
use crate::cluster::Question;
use crate::shared::Consumer;
use crate::shared::limiter::Limiter;

/// The time between two looks at the members, the workers known by gossip. A look costs no message.
const INTERVAL: Duration = Duration::from_secs(5);
/// How long other workers have to answer.
const REPLIES: Duration = Duration::from_secs(3);
/// How often a member that does not answer is asked. It may be busy, or have no remote control.
const ATTEMPTS: u8 = 3;
/// About this many workers examine a new member. More would be costly: each reads all workers' names from the store,
/// and its question reaches all workers.
const EXAMINERS: f64 = 8.0;

/// The warning about a worker whose answer to `active_queues` has one of these queues.
pub fn disobeying(worker: &str, active_queues: &Value, queues: &[String]) -> Option<String> {
    let names = active_queues.as_list()?.iter().filter_map(|queue| queue.as_map()?.get("name")?.as_str());
    let shared: Vec<_> = names.filter(|name| queues.iter().any(|own| own == name)).collect();
    let (worker, shared) = (worker.escape_debug(), shared.join(", "));
    (!shared.is_empty()).then(|| format!("{worker} consumes from {shared} and does not obey limits"))
}

/// Asks each new member that the store does not know for its queues. Without gossip, it asks all workers once.
pub(super) async fn warn(consumer: &Consumer, limiter: &Limiter) -> ! {
    // How often each member is still to be asked.
    let (mut attempts, mut is_first) = (BTreeMap::<String, u8>::new(), true);
    let lot = random(); // decides whether this worker is one of the examiners
    loop {
        sleep(INTERVAL).await;
        let has_limits = || consumer.tasks.all().iter().any(|task| task.task.has_limits());
        if !(consumer.settings.enable_remote_control && consumer.lifecycle.state().consumes() && has_limits())
        {
            continue;
        }
        // The store's last answer says how many workers use it.
        let Some(workers) = lock(&limiter.view).as_ref().map(|view| view.clients) else { continue };
        if lot * workers as f64 > EXAMINERS {
            continue;
        }
        let members = consumer.cluster.members().into_iter().map(|one| one.hostname.to_string());
        attempts = members.map(|name| (name.clone(), *attempts.get(&name).unwrap_or(&ATTEMPTS))).collect();
        let new: Vec<_> =
            attempts.iter().filter(|(_, left)| **left > 0).map(|(name, _)| name.clone()).collect();
        let asks_all = is_first && !consumer.settings.gossip;
        if (asks_all || !new.is_empty())
            && let Ok(Some(silent)) = timeout(4 * REPLIES, examine(consumer, limiter, new, asks_all)).await
        {
            is_first = false;
            for (name, left) in &mut attempts {
                *left = if silent.contains(name) { *left - 1 } else { 0 };
            }
        }
    }
}

/// Asks these workers, or all, for their queues. It warns only of those that the store lists neither before nor after.
/// Returns those that have not answered; `None` if the store or the broker has failed.
async fn examine(
    consumer: &Consumer,
    limiter: &Limiter,
    mut names: Vec<String>,
    asks_all: bool,
) -> Option<Vec<String>> {
    let obeying = async || Some(limiter.store.list(Query::default()).await.ok()?.workers);
    let before = obeying().await?;
    names.retain(|name| !before.contains(name));
    if names.is_empty() && !asks_all {
        return Some(names);
    }
    let (question, destination) = (Question::new(), (!asks_all).then(|| names.clone()));
    let mut mailbox = question.listen(consumer).await.ok()?;
    let request = Request { method: "active_queues".to_owned(), destination, ..Request::default() };
    let (sent, end) = (question.send(consumer, request, REPLIES).await, Instant::now() + REPLIES);
    let queues: Vec<_> = consumer.queues.lock().iter().map(|queue| queue.name().to_owned()).collect();
    let mut warnings = Vec::new();
    while Instant::now() < end
        && let Ok(Some(delivery)) = timeout_at(end, mailbox.recv()).await
    {
        let body =
            decode(consumer.codec.as_deref(), &delivery.message, &consumer.settings.control.accept).await;
        for (name, reply) in body.iter().filter_map(|(body, _)| body.as_map()).flat_map(|body| body.iter()) {
            names.retain(|silent| silent != name);
            warnings.extend(disobeying(name, reply, &queues).map(|warning| (name.to_owned(), warning)));
        }
        let _ = mailbox.done(delivery.tag).await; // after an error, the next `recv` ends the loop
    }
    mailbox.close().await;
    let after = obeying().await?;
    for (_, warning) in warnings.iter().filter(|(name, _)| !before.contains(name) && !after.contains(name)) {
        tracing::warn!("{warning}");
    }
    sent.ok().map(|_| names)
}
