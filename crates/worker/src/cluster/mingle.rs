//! The step that synchronizes with other workers before tasks are consumed
//! (`celery/worker/consumer/mingle.py`). `celeriac_cluster::mingle` has the format of the answers.
//!
//! To *greet* is to send Celery's `hello` to all workers. A worker that gossips by watchers asks the watchers first. If
//! they answer, it greets only if there are *strangers*: workers that do not share their revoked ids with the watchers.

mod hello;
mod talk;
mod timeouts;
mod watchers;

use std::sync::Arc;

use async_trait::async_trait;
use celeriac_broker::Error;
use celeriac_cluster::mingle::Synced;
use celeriac_protocol::Revoked;
use tokio::task::JoinSet;

pub(super) use self::hello::greet;
use self::hello::{Greeting, NOT_ACCEPTED, log_errors, send_hello};
pub(crate) use self::hello::{is_for_all, watched};
use self::talk::Answer;
use self::timeouts::Occasion;
use self::watchers::Found;
use crate::settings::GossipMode;
use crate::shared::{Consumer, Include, Step};

/// Asks other workers for their clocks and revoked ids.
#[derive(Default)]
pub(crate) struct Mingle {
    started: Option<Arc<Consumer>>,
    has_started: bool,
    /// Whether this worker knew the revokes of the others on the previous connection.
    was_synced: bool,
    /// Reads late answers.
    late: JoinSet<()>,
}

#[async_trait]
impl Step for Mingle {
    fn label(&self) -> &'static str {
        "Mingle"
    }

    fn requires(&self) -> &'static [&'static str] {
        &["Events"]
    }

    fn include(&self, consumer: &Consumer) -> Include {
        Include::when(consumer.settings.mingle, "--without-mingle")
    }

    async fn start(&mut self, consumer: &Arc<Consumer>) -> Result<(), Error> {
        self.started = Some(consumer.clone());
        tracing::info!("mingle: searching for neighbors");
        // Connect first, so that a slow name server does not use up the time for answers. `sync` reports a failure.
        let _ = consumer.producer.control_publisher().connection().await;
        let broker = consumer.control_broker();
        let occasion = match std::mem::take(&mut self.was_synced) {
            true if broker.broker_was_down() => Occasion::Outage,
            _ if self.has_started => Occasion::Reconnect,
            _ => Occasion::Start,
        };
        let synced = match sync(consumer, occasion, &mut self.late).await {
            // The publishing connection was lost together with the consuming one, which only shows when it is
            // used.
            Err(Error::Lost(_)) => sync(consumer, occasion, &mut self.late).await?,
            synced => synced?,
        };
        (self.has_started, self.was_synced) =
            (true, synced.is_some() || !consumer.cluster.peers().is_empty());
        let Some(synced) = synced else { return Ok(()) };
        log_errors(&synced);
        if synced.replied == 0 {
            tracing::info!("mingle: all alone");
        } else {
            tracing::info!("mingle: sync with {} nodes", synced.nodes);
            tracing::info!("mingle: sync complete");
        }
        Ok(())
    }

    async fn stop(&mut self) {
        self.late.shutdown().await;
        if let Some(consumer) = self.started.take() {
            consumer.cluster.keep_mailbox(None); // closes the queue that `watchers::ask` has left for gossip
        }
    }
}

/// Asks the watchers or all workers. `None` when it has given up, which it logs.
async fn sync(
    consumer: &Arc<Consumer>,
    occasion: Occasion,
    late: &mut JoinSet<()>,
) -> Result<Option<Synced>, Error> {
    let (settings, begun) = (&consumer.settings, tokio::time::Instant::now());
    // `watched` says whether the watchers have answered, and is `None` if they were not asked. `news` are the revoked
    // ids that the `hello` carries, and `None` stands for all.
    let mut greet =
        async |watched, news| send_hello(consumer, Greeting { watched, news }, occasion, late).await;
    if !settings.gossip || settings.gossip_mode == GossipMode::Classic {
        return greet(None, None).await;
    }
    let knows_strangers =
        consumer.cluster.with_watch(|watch| watch.roster().has_classic_members()) == Some(true);
    Ok(match watchers::ask(consumer, occasion).await? {
        // The broker refuses the exchange by which the watchers are asked.
        Found::Refused => greet(None, None).await?,
        // No watcher has received the question. With `Silence`, one has received it and has not answered.
        Found::Nobody => greet(Some(false), None).await?,
        Found::Answer(Answer { strangers, news, .. }) => {
            let others = match strangers || knows_strangers {
                true => greet(Some(true), Some(news)).await?,
                false => Some(Synced::default()),
            };
            // The watcher that has answered counts as one more reply.
            others.map(|others| Synced { replied: others.replied + 1, nodes: others.nodes + 1, ..others })
        }
        Found::Silence => {
            tracing::warn!("mingle: no complete answer from the watchers in {:.0?}", begun.elapsed());
            let synced = greet(Some(false), Some(Revoked::default())).await?;
            if synced.as_ref().is_some_and(|synced| synced.replied == 0) {
                tracing::warn!("mingle: nobody has answered; starting without other workers' revoked tasks");
            }
            synced.filter(|synced| synced.replied > 0)
        }
        // After a reconnect, all known members may be reconnecting too.
        Found::NoPeer => {
            tracing::info!("mingle: no member has answered; tasks revoked meanwhile arrive through gossip");
            let strangers =
                if knows_strangers { greet(Some(true), Some(Revoked::default())).await? } else { None };
            strangers.filter(|synced| synced.replied > 0)
        }
        Found::Blocked => {
            tracing::warn!("{NOT_ACCEPTED}");
            None
        }
    })
}
