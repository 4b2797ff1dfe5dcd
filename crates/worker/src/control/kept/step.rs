//! The steps that read the kept revokes before the first task, and store further ones.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use celeriac_broker::ledger::Leave;
use celeriac_broker::{ConnectionState, Error};
use futures_util::future::join_all;
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use super::keeper::{Entry, Keeper, Unstored, has_inbox};
use super::snapshot::message_of;
use super::{inbox, notes, sender};
use crate::base::backoff::{Backoff, late_share};
use crate::shared::{Consumer, Include, Step};

/// How long tasks wait for the kept revokes, as for mingle.
const PATIENCE: Duration = Duration::from_secs(180);
/// How long mingle waits for them.
const AHEAD: Duration = Duration::from_secs(20);
/// The time between two looks whether RabbitMQ blocks the question.
const BLOCKED: Duration = Duration::from_secs(2);
/// How long a stop waits for the broker to store what the worker has heard.
const FLUSH: Duration = Duration::from_secs(3);
/// All workers see the backlog grow at once. Each waits for a part of this time, and the first one folds it.
const SPREAD: Duration = Duration::from_secs(10);
const CROWD: usize = 1000;
/// The first and the longest pause after a failure.
const RETRY: (Duration, Duration) = (Duration::from_millis(500), Duration::from_secs(8));
/// The most requests that are stored at once.
const BATCH: usize = 100;

fn include(consumer: &Consumer) -> Include {
    let is_set = consumer.producer.extra_config().celeriac_keep_revokes;
    Include::when(is_set && lack(consumer).is_none(), "celeriac_keep_revokes is off")
}

/// Why this worker cannot keep revokes.
fn lack(consumer: &Consumer) -> Option<&'static str> {
    if !consumer.control_broker().transport.has_ledgers() {
        Some("it needs RabbitMQ, Redis, PostgreSQL or SQLite, also as celeriac_control_url")
    } else {
        (!consumer.settings.enable_remote_control).then_some("remote control is off")
    }
}

/// Reads before mingle, which then has only the difference to send. On RabbitMQ, the reader of the inbox avoids a second list.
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
        // The next attempt reports a failure.
        let _ = timeout(AHEAD, read(consumer, &self.0)).await;
        Ok(())
    }

    async fn stop(&mut self) {}
}

/// Reads once the mailbox is open, so that no revoke falls between the two.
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
        if let Some(lack) = lack(consumer).filter(|_| consumer.producer.extra_config().celeriac_keep_revokes)
        {
            tracing::warn!("celeriac_keep_revokes has no effect: {lack}");
        }
        include(consumer)
    }

    async fn start(&mut self, consumer: &Arc<Consumer>) -> Result<(), Error> {
        let keeper = self.keeper.clone();
        consumer.revokes.on_forget(move |ids, left| keeper.forget(ids, left));
        let (has_read, reading) = oneshot::channel();
        let (consumer_of_task, keeper) = (consumer.clone(), self.keeper.clone());
        self.running.spawn(async move {
            let (consumer, keeper) = (&*consumer_of_task, &*keeper);
            let read_once = async {
                if let Err(error) = retried(|| read(consumer, keeper)).await {
                    tracing::error!("Cannot read the kept revokes: {error}");
                }
                drop(has_read);
            };
            tokio::join!(read_once, keep_storing(consumer, keeper), keep_folding(consumer, keeper));
        });
        wait_for(consumer, reading).await;
        Ok(())
    }

    async fn stop(&mut self) {
        if !self.running.is_empty() {
            self.keeper.until_stored(FLUSH).await;
        }
        self.running.shutdown().await;
    }
}

/// If it gives up, the reading goes on beside the tasks. Only these can end an alarm of RabbitMQ.
async fn wait_for(consumer: &Consumer, mut reading: oneshot::Receiver<()>) {
    let (begun, publisher) = (Instant::now(), consumer.producer.control_publisher());
    while timeout(BLOCKED, &mut reading).await.is_err() {
        if begun.elapsed() >= PATIENCE || has_inbox(consumer) && publisher.state() == ConnectionState::Blocked
        {
            return tracing::warn!("Starting without the kept revokes: the broker does not deliver them yet");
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
    publisher.notice(&connection, &read).await;
    read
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

async fn keep_folding(consumer: &Consumer, keeper: &Keeper) {
    loop {
        let has_grown = async {
            keeper.has_grown.notified().await;
            sleep(SPREAD.mul_f64(late_share(CROWD))).await;
        };
        tokio::select! {
            () = keeper.is_unread.notified() => match inbox::take_turn(consumer, keeper).await {
                Err(error) if !is_outage(&error) => _ = keeper.answers.send_replace(Some(error)),
                // Without an answer, the worker asks again.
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
            Err(error) if is_outage(&error) => sleep(pauses.next()).await,
            outcome => return outcome,
        }
    }
}

/// A refusal, as by a policy, may last for good.
fn is_outage(error: &Error) -> bool {
    error.is_recoverable() && !matches!(error, Error::NotAccepted(_))
}
