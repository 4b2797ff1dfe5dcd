//! The steps that read the *kept revokes* before the first task, and store further ones. These are the revokes and
//! pauses that the broker keeps for workers that start later.
//!
//! Recent requests wait in a *backlog*, which a worker now and then *folds* into a summary. On RabbitMQ the backlog is
//! a queue, the *inbox*. A starting worker puts a question there, and one worker, the *reader*, answers it. Other
//! brokers keep the backlog as notes at a ledger.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use async_trait::async_trait;
use celeriac_broker::backoff::{Backoff, late_share};
use celeriac_broker::ledger::Leave;
use celeriac_broker::lock::lock;
use celeriac_broker::{ConnectionState, Error};
use futures_util::future::join_all;
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use super::keeper::{Entry, Keeper, Unstored, has_inbox, why_unsupported};
use super::snapshot::message_of;
use super::{inbox, notes, sender};
use crate::shared::{Consumer, Include, Step};

/// How long tasks wait for the kept revokes in an app that has set `celeriac_keep_revokes`, as for mingle.
const LONG_WAIT: Duration = Duration::from_secs(180);
/// How long the tasks of any other app wait for them, and how long [`ReadAhead`] delays mingle.
const SHORT_WAIT: Duration = Duration::from_secs(20);
/// The time between two checks whether RabbitMQ blocks the question.
const BLOCKED: Duration = Duration::from_secs(2);
/// How long a stop waits for the broker to store what the worker has heard.
const FLUSH: Duration = Duration::from_secs(3);
/// All workers see the backlog grow at once. A jitter up to this time lets one of `CROWD` workers fold it first.
const SPREAD: Duration = Duration::from_secs(10);
const CROWD: usize = 1000;
/// The first and the longest pause after a failure.
const RETRY: (Duration, Duration) = (Duration::from_millis(500), Duration::from_secs(8));
/// The most requests that are stored at once.
const BATCH: usize = 100;
const WITHOUT: &str = "Starting without the kept revokes: the broker does not deliver them yet";

fn include(consumer: &Consumer) -> Include {
    let is_on = consumer.app.policy.keeps_revokes;
    Include::when(is_on && why_unsupported(consumer).is_none(), "celeriac_keep_revokes is off")
}

/// Whether the app has set `celeriac_keep_revokes` itself. By default revokes are kept too, but failures matter less.
fn is_asked_for(consumer: &Consumer) -> bool {
    consumer.app.config.celeriac_keep_revokes == Some(true)
}

/// Reads the kept revokes before mingle, so that other workers need to send only the ids that are still missing.
/// RabbitMQ needs no such step: after mingle, its reader leaves the ids out for a worker that has them.
pub(crate) struct ReadAhead(pub Arc<Keeper>);

#[async_trait]
impl Step for ReadAhead {
    fn label(&self) -> &'static str {
        "EarlierRevokes"
    }

    fn include(&self, consumer: &Consumer) -> Include {
        let is_useful = consumer.settings.mingle && !has_inbox(consumer);
        if is_useful { include(consumer) } else { Include::No("it saves nothing here".to_owned()) }
    }

    async fn start(&mut self, consumer: &Arc<Consumer>) -> Result<(), Error> {
        // `KeepRevokes` reads again, and reports a failure.
        let _ = timeout(SHORT_WAIT, read(consumer, &self.0)).await;
        Ok(())
    }

    async fn stop(&mut self) {}
}

/// Reads the kept revokes once remote control listens, so that no revoke is missed in between. Then it stores new ones.
pub(crate) struct KeepRevokes {
    keeper: Arc<Keeper>,
    running: JoinSet<()>,
}

impl KeepRevokes {
    pub(crate) fn new(keeper: Arc<Keeper>) -> Self {
        KeepRevokes { keeper, running: JoinSet::new() }
    }
}

#[async_trait]
impl Step for KeepRevokes {
    fn label(&self) -> &'static str {
        "KeptRevokes"
    }

    fn requires(&self) -> &'static [&'static str] {
        &["Control"]
    }

    fn include(&self, consumer: &Consumer) -> Include {
        if let Some(reason) = why_unsupported(consumer).filter(|_| is_asked_for(consumer)) {
            tracing::warn!("celeriac_keep_revokes has no effect: {reason}");
        }
        include(consumer)
    }

    async fn start(&mut self, consumer: &Arc<Consumer>) -> Result<(), Error> {
        let keeper = self.keeper.clone();
        // When the program undoes the revokes of `ids`, the broker must forget them too. `left` ids stay revoked.
        consumer.revokes.on_forget(move |ids, left| keeper.forget(ids, left));
        self.keeper.is_refused.store(false, Ordering::Relaxed);
        let read_stalled = self.keeper.read_stalled.notified();
        let (has_read, reading) = oneshot::channel();
        self.running.spawn(read_and_keep(consumer.clone(), self.keeper.clone(), has_read));
        tokio::select! {
            () = wait_for(consumer, reading) => {}
            () = read_stalled, if !is_asked_for(consumer) => tracing::warn!("{WITHOUT}"),
        }
        Ok(())
    }

    async fn stop(&mut self) {
        if !self.running.is_empty() {
            self.keeper.until_stored(FLUSH).await;
        }
        self.running.shutdown().await;
        lock(&self.keeper.heard).clear(); // the pauses and resumes that this connection has received
    }
}

/// Reads the kept revokes, and then drops `has_read`. It stores and folds from the start, because on RabbitMQ this worker
/// may have to answer its own question. If the read fails for good, it gives all that up, unless `is_asked_for`.
async fn read_and_keep(consumer: Arc<Consumer>, keeper: Arc<Keeper>, has_read: oneshot::Sender<()>) {
    let (consumer, keeper) = (&*consumer, &*keeper);
    let mut keeping =
        pin!(async { tokio::join!(keep_storing(consumer, keeper), keep_folding(consumer, keeper)) });
    let outcome = tokio::select! {
        outcome = retried(|| read(consumer, keeper)) => outcome,
        _ = &mut keeping => return,
    };
    match outcome {
        Ok(()) => {}
        Err(error) if is_asked_for(consumer) => tracing::error!("Cannot read the kept revokes: {error}"),
        Err(error) => {
            keeper.is_refused.store(true, Ordering::Relaxed);
            keeper.unstored.send_modify(|entries| entries.clear());
            return tracing::info!("The broker keeps no revokes and pauses for this worker: {error}");
        }
    }
    drop(has_read);
    keeping.await;
}

/// Waits for the first read. It gives up at once if RabbitMQ blocks publishers, because only consuming ends that alarm.
/// The read then goes on beside the tasks.
async fn wait_for(consumer: &Consumer, mut reading: oneshot::Receiver<()>) {
    let (begun, publisher) = (Instant::now(), consumer.producer.control_publisher());
    let max_wait = if is_asked_for(consumer) { LONG_WAIT } else { SHORT_WAIT };
    while timeout(BLOCKED, &mut reading).await.is_err() {
        let is_blocked = has_inbox(consumer) && publisher.state() == ConnectionState::Blocked;
        if is_blocked || begun.elapsed() >= max_wait {
            return tracing::warn!("{WITHOUT}");
        }
    }
}

async fn read(consumer: &Consumer, keeper: &Keeper) -> Result<(), Error> {
    let publisher = consumer.producer.control_publisher();
    let connection = publisher.connection().await?;
    let read = match has_inbox(consumer) {
        true => inbox::ask(consumer, keeper, &*connection).await,
        false => notes::read(consumer, keeper, &*connection).await,
    };
    publisher.note_outcome(&connection, &read);
    read.inspect_err(|error| {
        // The next read will probably fail too, as on a full broker, so `start` may stop waiting.
        if is_outage(error) && !matches!(error, Error::Lost(_)) {
            keeper.read_stalled.notify_waiters();
        }
    })
}

async fn keep_storing(consumer: &Consumer, keeper: &Keeper) {
    let mut unstored = keeper.unstored.subscribe();
    while unstored.wait_for(|entries| !entries.is_empty()).await.is_ok() {
        let batch: Vec<_> = unstored.borrow().iter().take(BATCH).cloned().collect();
        let store_all = || async {
            join_all(batch.iter().map(|entry| store(consumer, entry))).await.into_iter().collect()
        };
        if let Err(error) = retried(store_all).await {
            tracing::warn!("The broker does not keep a revoke: {error}");
        }
        keeper.unstored.send_modify(|entries| drop(entries.drain(..batch.len())));
    }
}

async fn store(consumer: &Consumer, (time, entry): &Entry) -> Result<(), Error> {
    let message = match entry.clone() {
        Unstored::Heard(message) => *message,
        Unstored::Own(request) => message_of(consumer, request).await?,
    };
    sender::store(&consumer.producer, &consumer.settings.control, (*time, &message), Leave::Always).await
}

/// Becomes the reader when this worker's question finds none, and folds the backlog when it has grown.
async fn keep_folding(consumer: &Consumer, keeper: &Keeper) {
    loop {
        let has_grown = async {
            keeper.has_grown.notified().await;
            sleep(SPREAD.mul_f64(late_share(CROWD))).await;
        };
        tokio::select! {
            () = keeper.needs_reader.notified() => match inbox::take_turn(consumer, keeper).await {
                // The waiting `inbox::ask` gets the reason why no answer will come.
                Err(error) if !is_outage(&error) => _ = keeper.answers.send_replace(Some(error)),
                // Without an answer, the worker asks again.
                Err(Error::Connect { .. }) => keeper.read_stalled.notify_waiters(),
                _ => {}
            },
            () = has_grown => match fold(consumer, keeper).await {
                Err(error) if !is_outage(&error) => tracing::warn!("Cannot compact the kept revokes: {error}"),
                _ => {}
            },
        }
    }
}

async fn fold(consumer: &Consumer, keeper: &Keeper) -> Result<(), Error> {
    let connection = consumer.producer.control_publisher().connection().await?;
    if !has_inbox(consumer) {
        notes::fold(consumer, &*connection).await
    } else if inbox::needs_fold(consumer, &*connection).await? {
        inbox::take_turn(consumer, keeper).await
    } else {
        Ok(())
    }
}

/// Repeats an attempt while the broker is away.
async fn retried<Attempt>(attempt: impl Fn() -> Attempt) -> Result<(), Error>
where
    Attempt: Future<Output = Result<(), Error>>,
{
    let mut pauses = Backoff::new(RETRY.0, RETRY.1);
    loop {
        match attempt().await {
            Err(error) if is_outage(&error) => sleep(pauses.pause()).await,
            outcome => return outcome,
        }
    }
}

/// Whether an error will pass. A refused message does not count, because its cause, such as a policy, may last.
fn is_outage(error: &Error) -> bool {
    error.is_recoverable() && !matches!(error, Error::NotAccepted(_))
}
