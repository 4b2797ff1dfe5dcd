//! Finds out which tasks in the store are from this worker's broker, and warns of a store that may lose them.
//!
//! Several brokers may share a store, and one broker may have several names. So a worker leaves a *label* with its name on
//! its broker, and then *registers* that name in the store. Any name whose label it finds there is its own broker's.

use std::collections::HashSet;
use std::sync::atomic::Ordering;
use std::time::Duration;

use celeriac_broker::Error;
use celeriac_broker::backoff::Backoff;
use celeriac_broker::lock::lock;
use tokio::time::{Instant, sleep, timeout};

use crate::shared::Consumer;
use crate::shared::limiter::Limiter;

/// The first and the longest pause after a failure of the broker, and how long one attempt may take.
const PAUSES: (Duration, Duration) = (Duration::from_millis(500), Duration::from_secs(4));
const TIMEOUT: Duration = Duration::from_secs(10);
/// The time between two renewals of the labels. A broker may lose them without a lost connection.
const RELABEL: Duration = Duration::from_secs(300);

/// Examines the brokers' names in each answer of the store. The first pass leaves the label, and the second follows the
/// registration. Only then does the worker store and take tasks, since it now knows all older names. Unique keys belong
/// to a broker's oldest name, on which workers that start together would otherwise disagree.
pub(super) async fn identify(consumer: &Consumer, limiter: &Limiter) -> ! {
    let (mut labelled, mut warned_of) = (None, HashSet::new());
    loop {
        limiter.answered.notified().await;
        let is_registered = limiter.is_registered();
        let mut pauses = Backoff::new(PAUSES.0, PAUSES.1);
        while !matches!(timeout(TIMEOUT, examine(consumer, limiter, &mut labelled)).await, Ok(Ok(()))) {
            sleep(pauses.pause()).await;
        }
        let is_foreign = |name: &String| !limiter.broker.has(Some(name)) && !limiter.broker.is_unknown(name);
        // The view is the store's last answer. Its `strangers` are the names on tasks that are not known as this
        // broker's.
        let mut strangers = lock(&limiter.view).clone().into_iter().flat_map(|view| view.strangers.clone());
        if strangers.any(|name| is_foreign(&name) && warned_of.insert(name)) {
            tracing::warn!(
                "The limit store has tasks of another broker. They do not run here, but count for the limits of equal keys. \
                 If that broker is gone, run `celeriac limits return --all-brokers --force`."
            );
        }
        if !is_registered {
            // Has `keeper.rs` register the name with its next request.
            limiter.is_labelled.store(true, Ordering::Relaxed);
            limiter.asked.notify_one();
        } else if !limiter.knows_broker.swap(true, Ordering::Relaxed) {
            // Tells the delivery loop that the store is usable now.
            limiter.permits.news.notify_one();
            warn_of_risks(limiter).await;
        }
    }
}

/// Asks the broker which names in the store are its own, and leaves the labels if that is due. `labelled` has the
/// number of the connection that left them last, and the time.
async fn examine(
    consumer: &Consumer,
    limiter: &Limiter,
    labelled: &mut Option<(u32, Instant)>,
) -> Result<(), Error> {
    let (publisher, connection) =
        (consumer.producer.publisher(), consumer.requests.acknowledged.connection());
    let names = lock(&limiter.view).as_ref().map(|view| [&view.brokers[..], &view.strangers].concat());
    // A machine *adopts* its broker's oldest name, and `recall` reads that back from the store. An error is ignored:
    // `keeper.rs` logs the outage, and the store's next answer leads here again.
    let _ = limiter.broker.recall(&limiter.store).await;
    limiter.broker.examine(publisher, &names.unwrap_or_default()).await?;
    if labelled.is_none_or(|(earlier, at)| earlier != connection || at.elapsed() > RELABEL) {
        if let Err(error) = limiter.broker.adopt(&limiter.store).await {
            tracing::debug!("the limit store has not noted the name of the broker: {error}");
        }
        match limiter.broker.label(publisher).await {
            // Only a lost connection is tried again. A full Redis refuses the label, but its tasks must still run.
            Err(error @ (Error::Connect { .. } | Error::Lost(_))) => return Err(error),
            Ok(()) | Err(Error::Unsupported { .. }) => {}
            Err(_) if labelled.is_some() => {} // only the first attempt warns
            Err(error) => {
                tracing::warn!("Cannot label the broker, so no other may use this limit store: {error}")
            }
        }
        *labelled = Some((connection, Instant::now()));
    }
    Ok(())
}

async fn warn_of_risks(limiter: &Limiter) {
    match limiter.store.risks().await {
        Ok(risks) => {
            risks.iter().for_each(|(risk, advice)| tracing::warn!("In the limit store, {risk}. {advice}"))
        }
        Err(error) => tracing::warn!("Cannot tell whether the limit store may lose tasks: {error}"),
    }
}
