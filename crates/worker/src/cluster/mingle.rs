//! The step that synchronizes with other workers before tasks are consumed
//! (`celery/worker/consumer/mingle.py`). `celeriac_cluster::mingle` has the format of the answers.
//!
//! A worker that gossips by watchers asks these first. It only greets the other workers if there are some
//! that the watchers do not know.

mod hello;
mod watchers;

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use celeriac_broker::Error;
use celeriac_cluster::mingle::Synced;
use tokio::task::JoinSet;

pub(super) use self::hello::greet;
use self::hello::{NOT_ACCEPTED, TIMEOUT, log_errors, send_hello};
pub(crate) use self::hello::{is_for_all, monotonic, watched};
use self::watchers::Found;
use crate::settings::GossipMode;
use crate::shared::{Consumer, Include, Step};

/// How long the other workers have to answer after the broker was unavailable. Tasks have waited long enough,
/// and few tasks were revoked in the meantime. Late answers are used as well.
const TIMEOUT_AFTER_LOSS: Duration = Duration::from_millis(200);

/// Asks other workers for their clocks and revoked ids.
#[derive(Default)]
pub(crate) struct Mingle {
    started: Option<Arc<Consumer>>,
    /// Whether the workers were asked on the previous connection.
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
        // A slow name server must not use up the time for questions. These report a failure.
        let _ = consumer.producer.control_publisher().connection().await;
        let again = std::mem::take(&mut self.was_synced) && consumer.control_broker().broker_was_down();
        let synced = match sync(consumer, again, &mut self.late).await {
            // The publishing connection was lost together with the consuming one, which only shows when it is
            // used.
            Err(Error::Lost(_)) => sync(consumer, again, &mut self.late).await?,
            synced => synced?,
        };
        self.was_synced = synced.is_some();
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
            consumer.cluster.keep_mailbox(None);
        }
    }
}

/// Asks the watchers or all workers. `None` when the broker does not accept the message, or when gossip
/// synchronizes later.
async fn sync(
    consumer: &Arc<Consumer>,
    again: bool,
    late: &mut JoinSet<()>,
) -> Result<Option<Synced>, Error> {
    let settings = &consumer.settings;
    let timeout = if again { TIMEOUT_AFTER_LOSS } else { TIMEOUT };
    if !settings.gossip || settings.gossip_mode == GossipMode::Classic {
        return send_hello(consumer, None, timeout, late).await;
    }
    Ok(match watchers::ask(consumer, again).await? {
        Found::Refused => send_hello(consumer, None, timeout, late).await?,
        Found::Nobody => send_hello(consumer, Some(false), timeout, late).await?,
        Found::Watchers { strangers } => {
            let others = if strangers {
                send_hello(consumer, Some(true), timeout, late).await?
            } else {
                Some(Synced::default())
            };
            others.map(|others| Synced { replied: others.replied + 1, nodes: others.nodes + 1, ..others })
        }
        Found::Blocked => {
            tracing::warn!("{NOT_ACCEPTED}");
            None
        }
        Found::Silent => {
            tracing::info!(
                "mingle: the broker is busy; the state of other workers will arrive through gossip"
            );
            None
        }
    })
}
