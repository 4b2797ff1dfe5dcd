//! The step that receives the messages of other workers (`celery/worker/consumer/gossip.py`). `celeriac_cluster`
//! decides what follows from them.
//!
//! If the broker refuses gossip by watchers, a worker falls back to *classic* gossip, and reads all heartbeats.

mod answers;
mod classic;
mod handlers;
mod open;
mod outbox;
mod refusal;
mod separate;
mod subscriptions;
mod watch;

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use celeriac_broker::Error;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinHandle;

pub(crate) use self::handlers::Handlers;
use super::exchange::is_refused;
use crate::base::shutdown::Shutdown;
use crate::broker::connection::Mailbox;
use crate::settings::GossipMode;
use crate::shared::{Consumer, ELECTIONS, Election, Include, Step};

/// How long the running actions of won elections may take at the end.
const ACTIONS_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a leader may take to send its last message.
const LAST_MESSAGE_TIMEOUT: Duration = Duration::from_secs(2);
/// How long the start waits until this worker hears of the others.
const START_TIMEOUT: Duration = Duration::from_secs(1);

pub(crate) struct Gossip {
    handlers: Arc<Handlers>,
    running: Option<(Arc<Consumer>, JoinHandle<()>)>,
    /// Whether it was logged that this broker has no streams.
    is_streamless_logged: bool,
}

impl Gossip {
    pub(crate) fn new(handlers: Handlers) -> Self {
        Gossip { handlers: Arc::new(handlers), running: None, is_streamless_logged: false }
    }
}

#[async_trait]
impl Step for Gossip {
    fn label(&self) -> &'static str {
        "Gossip"
    }

    fn requires(&self) -> &'static [&'static str] {
        &["Mingle"]
    }

    fn include(&self, consumer: &Consumer) -> Include {
        Include::when(consumer.settings.gossip, "--without-gossip")
    }

    async fn start(&mut self, consumer: &Arc<Consumer>) -> Result<(), Error> {
        let mode = match consumer.settings.gossip_mode {
            GossipMode::Classic => classic(consumer).await?,
            GossipMode::Watch => watch(consumer, /* streams */ false).await?,
            GossipMode::Stream => {
                let has_streams = consumer.control_broker().transport.capabilities().streams;
                if !has_streams && !std::mem::replace(&mut self.is_streamless_logged, true) {
                    let name = consumer.control_broker().transport.name();
                    tracing::warn!(
                        "gossip: the {name} transport has no streams, so watchers use queues instead"
                    );
                }
                watch(consumer, has_streams).await?
            }
        };
        // Heartbeats carry this worker's address on the cluster exchange only if it listens there.
        let node = matches!(mode, Some(Mode::Watch(_))).then_some(consumer.cluster.node);
        consumer.cluster.heart().set_node(node);
        let Some(mode) = mode else { return Ok(()) };
        let (candidates, elections) = mpsc::channel(ELECTIONS);
        consumer.cluster.set_elections(Some(candidates));
        let (started, has_started) = oneshot::channel();
        let running = run(consumer.clone(), self.handlers.clone(), mode, elections, started);
        self.running = Some((consumer.clone(), tokio::spawn(running)));
        // The start waits until gossip listens, so that even a lone worker misses no heartbeat once it is ready.
        tokio::select! {
            _ = tokio::time::timeout(START_TIMEOUT, has_started) => {}
            // A shutdown ends the wait: tasks run already, and the later steps should start before the worker stops.
            () = consumer.shutdown.reached(Shutdown::Warm) => {}
        }
        Ok(())
    }

    async fn stop(&mut self) {
        if let Some((consumer, mut running)) = self.running.take() {
            // Closing the channel of elections tells the running task to end.
            consumer.cluster.set_elections(None);
            if tokio::time::timeout(LAST_MESSAGE_TIMEOUT, &mut running).await.is_err() {
                tracing::debug!("gossip: the others may not know that this worker goes");
                running.abort();
                let _ = running.await;
            }
            consumer.cluster.set_receives_events(false);
            let mut won = std::mem::take(&mut *consumer.cluster.won());
            let ending = async { while won.join_next().await.is_some() {} };
            if tokio::time::timeout(ACTIONS_TIMEOUT, ending).await.is_err() {
                tracing::error!("won an election, but its action did not finish in time");
            }
        }
    }
}

enum Mode {
    Classic(Mailbox),
    Watch(Box<open::Open>),
}

/// Gossips by watchers, if the broker allows it.
async fn watch(consumer: &Arc<Consumer>, streams: bool) -> Result<Option<Mode>, Error> {
    match open::open(consumer, streams).await? {
        Ok(open) => Ok(Some(Mode::Watch(Box::new(open)))),
        Err(refusal) => {
            refusal.log(consumer);
            classic(consumer).await
        }
    }
}

/// Gossips like Celery's workers. If the broker does not allow that either, the worker goes on without
/// gossip, because tasks run already.
async fn classic(consumer: &Arc<Consumer>) -> Result<Option<Mode>, Error> {
    match classic::open(consumer).await {
        Ok(mailbox) => Ok(Some(Mode::Classic(mailbox))),
        Err(error) if is_refused(&error) => {
            tracing::warn!(
                "gossip: disabled, because reading other workers' events is not permitted ({error})"
            );
            Ok(None)
        }
        Err(error) => Err(error),
    }
}

/// Gossips until the step stops. Dropping `started` lets [`Gossip::start`] return. If the broker refuses gossip by
/// watchers on the way, it continues with classic gossip.
async fn run(
    consumer: Arc<Consumer>,
    handlers: Arc<Handlers>,
    mode: Mode,
    mut elections: mpsc::Receiver<Election>,
    started: oneshot::Sender<()>,
) {
    let mailbox = match mode {
        Mode::Classic(mailbox) => {
            drop(started);
            mailbox
        }
        Mode::Watch(open) => {
            let reporter = consumer.control_broker().reporter();
            let Some(refusal) = watch::run(&consumer, &handlers, *open, &mut elections, started).await else {
                return;
            };
            refusal.log(&consumer);
            consumer.cluster.heart().set_node(None);
            match classic::open(&consumer).await {
                Ok(mailbox) => mailbox,
                Err(error) => return reporter.report(error),
            }
        }
    };
    classic::run(consumer, handlers, mailbox, elections).await;
}
