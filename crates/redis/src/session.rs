//! A session takes messages from queues and settles them.
//!
//! Each session is a task of its own ([`task`]) that runs one script at a time. What callers ask for meanwhile is
//! combined into the next script.
//!
//! A session learns of messages from Redis's notifications. Where these are missing, or other consumers are faster, it
//! blocks on the queue's lists as Celery does ([`line`](mod@line)). [`polling`] is the last resort.
//!
//! On request, it briefly sets aside the countdowns at a queue's front, to reach the tasks behind them ([`passed`]).

mod candidates;
mod claim;
mod command;
mod consumer;
mod held;
mod large;
mod line;
mod opened;
mod passed;
mod polling;
mod queues;
mod renewal;
mod session_leases;
mod task;

use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};

use async_trait::async_trait;
use celeriac_broker::lock::lock;
use celeriac_broker::parts::{Leases, Polling};
use celeriac_broker::{
    AskUnsettled, Claim, Error, HeldRow, Inbox, Prefetch, Session, Settlement, Subscription,
};
use futures_util::future::try_join;
use tokio::sync::{mpsc, oneshot};

use self::command::{Command, Reply};
use self::consumer::{Consumer, Publications};
use crate::connection_state::ConnectionState;
use crate::endpoint::{LeaseQuestion, LostSession};
use crate::fanout::FanoutSubscriptions;

/// A handle to a session, which closes when the handle is dropped.
pub(crate) struct RedisSession {
    id: u64,
    /// kombu's `delivery_tag` of each recent delivery. It identifies a message that a Redis failover delivers again.
    publications: Publications,
    commands: mpsc::UnboundedSender<Command>,
    connection: Arc<ConnectionState>,
    /// The worker's request from `find_vanished`, kept until `hand_over` passes it to the next connection.
    question: Mutex<Option<LeaseQuestion>>,
}

impl RedisSession {
    pub(crate) fn open(
        connection: &Arc<ConnectionState>,
        fanout: &Arc<FanoutSubscriptions>,
        prefetch: Prefetch,
    ) -> (Self, Inbox) {
        let (sender, inbox) = mpsc::unbounded_channel();
        let (commands, receiver) = mpsc::unbounded_channel();
        let consumer = Consumer::new(connection.clone(), fanout.clone(), prefetch, sender);
        let (id, publications) = (consumer.id, consumer.publications.clone());
        connection.runtime.spawn(task::run(consumer, receiver));
        let (connection, question) = (connection.clone(), Mutex::default());
        (RedisSession { id, publications, commands, connection, question }, inbox)
    }

    /// Sends a command and waits for the answer. The command is carried out even when the caller stops waiting.
    async fn send(&self, command: impl FnOnce(Reply) -> Command) -> Result<(), Error> {
        let (reply, answer) = oneshot::channel();
        let _ = self.commands.send(command(reply)); // a closed session drops the reply
        answer.await.unwrap_or_else(|_| {
            self.connection.check()?;
            Err(Error::Lost("the session is closed".to_owned()))
        })
    }
}

#[async_trait]
impl Session for RedisSession {
    async fn subscribe(&self, subscription: &Subscription) -> Result<(), Error> {
        if subscription.offset.is_some() {
            return Err(Error::Unsupported { transport: "redis", what: "read from an offset" });
        }
        self.send(|reply| Command::Subscribe(subscription.clone(), reply)).await
    }

    async fn unsubscribe(&self, queue: &str) -> Result<(), Error> {
        self.send(|reply| Command::Unsubscribe(queue.to_owned(), reply)).await
    }

    async fn set_prefetch(&self, prefetch: Prefetch) -> Result<(), Error> {
        self.send(|reply| Command::SetPrefetch(prefetch, reply)).await
    }

    async fn exempt_from_prefetch(&self, changes: &[(Arc<str>, isize)]) -> Result<bool, Error> {
        self.send(|reply| Command::Exempt(changes.to_vec(), reply)).await.map(|()| true)
    }

    async fn settle(&self, settlements: &[Settlement]) -> Result<(), Error> {
        self.send(|reply| Command::Settle(settlements.to_vec(), reply)).await
    }

    /// Grows with each requeued batch, which shows that a long settlement is not stuck.
    fn progress(&self) -> u64 {
        self.connection.requeued.load(Ordering::Relaxed)
    }

    async fn settle_within(&self, settlements: &[Settlement], limit: Prefetch) -> Result<(), Error> {
        // Together, so that the settlements do not wait behind the fetch that a higher limit causes.
        try_join(self.set_prefetch(limit), self.settle(settlements)).await.map(drop)
    }

    fn polling(&self) -> Option<&dyn Polling> {
        Some(self)
    }

    /// The time up to which no other worker can get these deliveries. It is unrelated to the module `claim`.
    fn claim(&self) -> Option<Arc<Claim>> {
        Some(self.connection.claim.clone())
    }

    fn leases(&self) -> Option<&dyn Leases> {
        Some(self)
    }

    async fn close(&self) {
        lock(&self.question).take();
        let _ = self.send(Command::Close).await;
    }
}

impl Polling for RedisSession {
    fn pass_countdowns(&self) {
        let _ = self.commands.send(Command::PassCountdowns); // a closed session fails the next call
    }

    /// While on, the session takes no messages, so that other consumers get those that it returns.
    fn stand_back(&self, is_on: bool) {
        let _ = self.commands.send(Command::StandBack(is_on)); // a closed session fails the next call
    }

    /// If this delivery is requeued, it gets the optional header instead of the mark "redelivered".
    fn keep_fresh(&self, tag: u64, header: Option<(&'static str, u32)>) -> bool {
        self.commands.send(Command::KeepFresh(tag, header)).is_ok()
    }
}

impl Leases for RedisSession {
    fn publication(&self, tag: u64) -> Option<String> {
        lock(&self.publications).iter().find(|(own, _)| *own == tag).map(|(_, id)| id.clone())
    }

    /// A restart or failover may undo writes that Redis has confirmed.
    fn may_roll_back(&self) -> bool {
        true
    }

    /// Asks which of these leases Redis has lost with its data. The next connection answers.
    fn find_vanished(&self, tags: Vec<u64>) -> Option<oneshot::Receiver<Vec<u64>>> {
        let (answer, vanished) = oneshot::channel();
        *lock(&self.question) = Some(LeaseQuestion { tags, answer });
        Some(vanished)
    }

    /// Leaves this lost session to the next connection, which keeps the leases of running tasks and settles the others.
    /// A changed `mark` shows it a restart of Redis, `epoch` a loss of data, and the URL another server. The names of
    /// the leases begin with the prefix. `was_silent` means a mere timeout, and the `carrier` is that next connection.
    fn hand_over(&self, unsettled: AskUnsettled) {
        let prefixes = vec![format!("{}.{}.", self.connection.owner, self.id)];
        let question = lock(&self.question).take();
        lock(&self.connection.lost_sessions).push(LostSession {
            prefixes,
            unsettled,
            mark: self.connection.mark.clone(),
            epoch: self.connection.epoch.clone(),
            display_url: self.connection.client.display_url.clone(),
            was_silent: self.connection.was_silent.load(Ordering::Relaxed),
            has_moved: self.connection.client.has_moved.load(Ordering::Relaxed),
            question: Arc::new(Mutex::new(question)),
            carrier: None,
            carried: None,
        });
    }

    /// Only a broker that is a database has a row for each delivery.
    fn held_row(&self, _: u64) -> Option<HeldRow> {
        None
    }
}
