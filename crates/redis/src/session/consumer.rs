//! Takes messages from the queues of a session, and settles them.
//!
//! Each queue is a few Redis lists, one per priority. One script both settles and fetches, and it fetches only while
//! `polling.is_due`: some list may have a message for which the prefetch limit has room. Whatever adds room or shows a
//! message sets that flag, and only a fetch that has emptied the lists clears it.
//!
//! A session that has nothing to fetch may block on a list beside Celery's workers, which `line.rs` calls *waiting in line*.
//! Redis then hands it the next message as a *claim* (`claim.rs`). Each fetch first *releases* the claims: it returns their
//! messages to the fronts of their lists, from where it takes them like any other.

mod deliver;
mod look;

use std::collections::{HashSet, VecDeque};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};

use celeriac_broker::lock::lock;
use celeriac_broker::{Error, Event, Prefetch, Settlement, Subscription};
use tokio::sync::mpsc;

use super::command::Reply;
use super::held::{HeldDeliveries, PendingSettlements};
use super::large::LargeMessages;
use super::line::Line;
use super::passed::PassedCountdowns;
use super::polling::Polling;
use super::queues::ConsumedQueues;
use super::renewal::LeaseRenewal;
use super::session_leases::{Request, SessionLeases};
use crate::connection_state::ConnectionState;
use crate::error::is_temporary;
use crate::fanout::FanoutSubscriptions;
use crate::signals::Signals;

/// The tags of the last deliveries, each with the `delivery_tag` that kombu has given its message.
pub(super) type Publications = Arc<Mutex<VecDeque<(u64, String)>>>;

pub(super) struct Consumer {
    connection: Arc<ConnectionState>,
    pub id: u64,
    pub publications: Publications,
    /// What the connection tells this session: changed lists, fan-out messages, and its end.
    pub signals: Arc<Signals>,
    inbox: mpsc::UnboundedSender<Event>,
    pub queues: ConsumedQueues,
    pub held: HeldDeliveries,
    leases: SessionLeases,
    pub renewal: LeaseRenewal,
    pub polling: Polling,
    pub line: Line,
    pub large: LargeMessages,
    /// The countdowns that are briefly leased and set aside, so that the tasks behind them can be fetched.
    pub passed: PassedCountdowns,
    /// What the next script settles, and who waits for it.
    pending: PendingSettlements,
    replies: Vec<Reply>,
    /// Queues of which a key is not a list; the log says so once.
    invalid_queues: HashSet<String>,
}

impl Consumer {
    pub(super) fn new(
        connection: Arc<ConnectionState>,
        fanout: Arc<FanoutSubscriptions>,
        prefetch: Prefetch,
        inbox: mpsc::UnboundedSender<Event>,
    ) -> Self {
        let (id, signals) = connection.sessions.add();
        let queues = ConsumedQueues::new(connection.clone(), fanout, signals.clone(), id);
        Consumer {
            id,
            publications: Publications::default(),
            signals,
            inbox,
            queues,
            held: HeldDeliveries::new(prefetch),
            leases: SessionLeases::new(connection.clone(), id),
            renewal: LeaseRenewal::new(connection.client.keys.options.visibility_timeout),
            polling: Polling::new(
                connection.pulse.clone(),
                connection.client.keys.options.queue_order_strategy,
            ),
            line: Line::new(connection.clone(), id),
            large: LargeMessages::new(connection.clone()),
            passed: PassedCountdowns::new(connection.clone(), id),
            pending: PendingSettlements::default(),
            replies: Vec::new(),
            invalid_queues: HashSet::new(),
            connection,
        }
    }

    pub(super) fn renews_leases(&self) -> bool {
        self.connection.renews && (self.held.has_leases() || !self.passed.is_empty())
    }

    /// Whether the lists may have messages, there is room for some, and Redis has not refused the last fetch.
    pub(super) fn can_fetch(&self) -> bool {
        // This spares a full session the search through all its queues.
        let may_have_room = self.held.total_room() > 0 || self.queues.has_no_ack;
        let has_room = || self.queues.with_lists().any(|queue| self.held.has_room(queue));
        self.polling.is_due && !self.polling.is_refused && may_have_room && has_room()
    }

    /// A fetch is due unless the new limit certainly adds no room. `room(0, 0)` is the room with nothing held.
    pub(super) fn set_prefetch(&mut self, prefetch: Prefetch) {
        let before = std::mem::replace(&mut self.held.prefetch, prefetch);
        self.polling.is_due |= match (before, prefetch) {
            (Prefetch::Session(1..), Prefetch::Session(1..)) => prefetch.room(0, 0) > before.room(0, 0),
            _ => prefetch != Prefetch::Nothing,
        };
    }

    /// Leaves more or fewer deliveries of these queues out of the prefetch count.
    pub(super) fn exempt(&mut self, changes: Vec<(Arc<str>, isize)>) {
        self.passed.note(&changes);
        changes.into_iter().for_each(|(queue, change)| self.held.exempt(queue, change));
        self.polling.is_due = true;
    }

    /// While on, the session takes no messages, so that other consumers get those that it returns.
    pub(super) fn stand_back(&mut self, is_on: bool) {
        self.held.stands_back = is_on;
        self.polling.is_due = true;
    }

    /// Settles deliveries with the next script, which answers `reply`.
    pub(super) fn settle(&mut self, settlements: &[Settlement], reply: Reply) {
        self.held.settle(settlements, &mut self.pending);
        self.replies.push(reply);
        // The freed room may admit a queue that the last fetch has skipped as full.
        self.polling.is_due |= self.polling.has_skipped;
    }

    /// If this delivery is requeued, it gets the optional header instead of the mark "redelivered".
    pub(super) fn keep_fresh(&self, tag: u64, header: Option<(&'static str, u32)>) {
        if self.held.is_leased(tag) {
            lock(&self.connection.fresh).insert(self.leases.name(tag), header);
        }
    }

    pub(super) async fn renew_leases(&mut self) -> Result<(), Error> {
        self.renewal.renew(&self.leases, || self.passed.with(self.held.leases())).await
    }

    pub(super) async fn subscribe(&mut self, subscription: &Subscription) -> Result<(), Error> {
        self.queues.subscribe(subscription, &mut self.polling, &mut self.line).await
    }

    pub(super) async fn unsubscribe(&mut self, queue: &str) -> Result<(), Error> {
        self.line.remove(|name| name == queue);
        self.polling.candidates.remove(queue);
        self.release_claims().await?;
        self.queues.unsubscribe(queue).await
    }

    /// Returns claimed messages to their lists, so that an auto-delete queue is not deleted as empty. The claims are
    /// remembered, since Redis may hand them another message until the session has unsubscribed.
    async fn release_claims(&self) -> Result<(), Error> {
        // `has_ended` says that a blocking wait has ended whose claim is not released yet.
        if self.line.has_ended() {
            self.leases.settle_and_fetch(&[], &self.line.claims(), &self.held, &Request::default()).await?;
        }
        Ok(())
    }

    /// Whether the session waits in line at all its lists, and has any. Fan-out queues are not among `with_lists`.
    pub(super) fn is_in_line(&self) -> bool {
        let steps = self.connection.client.keys.options.priority_steps.len();
        let waits = self.line.waits();
        waits >= steps && waits == steps * self.queues.with_lists().take(waits + 1).count()
    }

    /// Blocks on the lists that need it (all of them without notifications), unless there is something to fetch.
    pub(super) async fn join_line(&mut self) -> Result<(), Error> {
        if self.polling.is_due {
            return Ok(());
        }
        self.line.join(!self.polling.has_notifications, |queue| self.held.has_room(queue)).await
    }

    /// Applies what is to be settled, and fetches messages if the lists may have some.
    pub(super) async fn work(&mut self) -> Result<(), Error> {
        let pending = std::mem::take(&mut self.pending);
        let replies = std::mem::take(&mut self.replies);
        let outcome = self.settle_and_fetch(pending).await;
        // The connection's heartbeats are more frequent while it holds messages.
        if !self.signals.is_busy.swap(self.held.is_busy(), Ordering::Relaxed) && self.held.is_busy() {
            self.connection.pulse.quickened.notify_one();
        }
        for reply in replies {
            let _ = reply.send(outcome.clone());
        }
        outcome
    }

    /// Requeues what is to be requeued. Then one script ends the finished leases, releases claims, and fetches.
    async fn settle_and_fetch(&mut self, pending: PendingSettlements) -> Result<(), Error> {
        let PendingSettlements { mut finished, requeued, redelivered } = pending;
        for (queue, payload) in redelivered.into_iter().rev() {
            self.signals.with_fanout(|buffer| buffer.requeue(queue, payload));
        }
        if !requeued.is_empty() {
            // Finished messages must not be delivered again because others cannot be requeued.
            if !finished.is_empty() {
                self.end_leases(&std::mem::take(&mut finished)).await?;
            }
            self.leases.requeue(&requeued).await.map_err(as_loss)?;
        }
        let request = self.plan_fetch().await?;
        // A claim whose wait has ended may hold a message that no other worker sees, so it is released even without room.
        let must_release = self.line.has_ended() && !self.polling.is_refused;
        let touches_lists = !request.queues.is_empty() || must_release;
        if finished.is_empty() && !touches_lists {
            return Ok(());
        }
        let claims = if touches_lists { self.line.claims() } else { Vec::new() };
        match self.leases.settle_and_fetch(&finished, &claims, &self.held, &request).await {
            Ok(_) if !touches_lists => Ok(()),
            Ok(batch) => {
                self.record_fetch(&request, &batch);
                self.deliver_batch(&request.queues, batch).await
            }
            Err(error) if is_temporary(&error) => {
                if !std::mem::replace(&mut self.polling.is_refused, true) {
                    tracing::warn!("Cannot fetch messages from Redis, trying again: {error}");
                }
                self.polling.restart_interval();
                // Ending leases needs no memory, so Redis accepts it alone.
                if finished.is_empty() { Ok(()) } else { self.end_leases(&finished).await }
            }
            Err(error) => Err(error),
        }
    }

    async fn end_leases(&self, finished: &[u64]) -> Result<(), Error> {
        self.leases
            .settle_and_fetch(finished, &[], &self.held, &Request::default())
            .await
            .map(drop)
            .map_err(as_loss)
    }

    pub(super) async fn close(&mut self) {
        if let Err(error) = self.requeue_all().await {
            tracing::debug!("a session could not give everything back: others will: {error}");
            self.connection.abandon_leases();
        } else {
            self.connection.taken.forget(self.id);
        }
        self.connection.sessions.remove(self.id);
    }

    async fn requeue_all(&mut self) -> Result<(), Error> {
        self.polling.is_due = false;
        self.held.requeue_all(&mut self.pending);
        let returned = self.passed.return_all().await;
        let requeued = self.work().await.and(returned);
        self.line.remove(|_| true);
        self.release_claims().await?;
        // Redis may fill a claim until the session has left, so the claims are released before and after.
        self.queues.leave_all().await?;
        self.release_claims().await.and(requeued)
    }

    /// Ends the connection too: while its heartbeats go on, nobody requeues what this session held.
    pub(super) fn lose(&mut self, error: Error) {
        self.connection.abandon_leases();
        self.connection.sessions.remove(self.id);
        self.connection.lose(error.clone());
        let _ = self.inbox.send(Event::Lost(error));
    }
}

/// A failed settlement ends the session, so that the receiver learns that its messages will be delivered again.
fn as_loss(error: Error) -> Error {
    match error {
        Error::Lost(_) => error,
        error => Error::Lost(error.to_string()),
    }
}
