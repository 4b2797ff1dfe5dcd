//! The task of a session, which consumes queues of a broker such as SQS. It carries out what [`SlotTable`] decides.
//!
//! Each round hands out the deliveries that fit, starts the calls to the transport that are due, and waits for a command, for
//! messages, for the end of a call or for a deadline.
//!
//! A *source* is the state of one consumed queue. A *demand* is one call that receives messages from it, and a *supply*
//! is the messages that the call passes back. A *change* extends, deletes, rejects or releases leases, named by their
//! receipts.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until, timeout};

use super::outbox::Change;
use super::queue::{Demand, DemandId, Leased, LeasedQueue};
use super::slots::SlotTable;
use super::source::Source;
use crate::{Claim, Error, Event, Prefetch, Settlement, Subscription};

/// Why the connection has ended; `None` while it is open.
pub(super) type Ended = watch::Sender<Option<Error>>;

/// Ends the connection. The first reason stays.
pub(super) fn end(ended: &Ended, reason: Error) {
    ended.send_modify(|first| *first = first.take().or(Some(reason)));
}

pub(super) enum Command {
    Subscribe(Subscription, Arc<dyn LeasedQueue>),
    /// The sender is dropped when this is done.
    Unsubscribe(String, oneshot::Sender<()>),
    SetPrefetch(Prefetch),
    Settle(Vec<Settlement>),
    Close,
}

/// A call to the transport.
enum Call {
    Receive(DemandId),
    /// A change of leases, with the key of their source.
    Change(u64, Change),
    Unsubscribed,
}

pub(super) struct Driver {
    table: SlotTable,
    events: mpsc::UnboundedSender<Event>,
    calls: JoinSet<(Call, Result<(), Error>)>,
    supplies: mpsc::UnboundedSender<(DemandId, Vec<Leased>)>,
    supplied: mpsc::UnboundedReceiver<(DemandId, Vec<Leased>)>,
    /// The last number that was given to a source or a demand.
    counter: u64,
    /// Whether any queue limits how often a message is delivered, so that requeueing harms it. The session's handle
    /// reads it.
    pub counts_deliveries: Arc<AtomicBool>,
    /// Tells the worker up to which time its deliveries are surely still leased, so that their tasks may start.
    pub claim: Arc<Claim>,
}

impl Driver {
    pub(super) fn new(prefetch: Prefetch, events: mpsc::UnboundedSender<Event>) -> Self {
        let (supplies, supplied) = mpsc::unbounded_channel();
        Driver {
            table: SlotTable::new(prefetch),
            events,
            calls: JoinSet::new(),
            supplies,
            supplied,
            counter: 0,
            counts_deliveries: Arc::default(),
            claim: Arc::default(),
        }
    }

    /// Serves the session until it or its connection ends. Then it releases what the session holds.
    pub(super) async fn run(
        mut self,
        mut commands: mpsc::UnboundedReceiver<Command>,
        ended: Ended,
        close_timeout: Duration,
    ) {
        let mut connection = ended.subscribe();
        loop {
            if let Some(reason) = connection.borrow_and_update().clone() {
                let _ = self.events.send(Event::Lost(reason));
                break;
            }
            self.act();
            tokio::select! {
                command = commands.recv() => match command {
                    None | Some(Command::Close) => break,
                    Some(command) => self.on_command(command),
                },
                outcome = self.progress() => outcome.unwrap_or_else(|error| end(&ended, error)),
                _ = connection.changed() => {}
            }
        }
        // Settlements that were accepted before the end still count.
        commands.close();
        while let Ok(command) = commands.try_recv() {
            self.on_command(command);
        }
        let _ = timeout(close_timeout, self.close()).await;
    }

    async fn close(&mut self) {
        let subscribed = self.table.sources.values().filter(|source| source.is_subscribed);
        let queues: Vec<_> = subscribed.map(|source| source.queue.clone()).collect();
        self.table.close(Instant::now());
        self.act();
        while !self.calls.is_empty() {
            // A lease that cannot be released expires.
            let _ = self.progress().await;
            self.act();
        }
        for queue in queues {
            queue.unsubscribed().await;
        }
    }

    fn on_command(&mut self, command: Command) {
        let now = Instant::now();
        match command {
            Command::Subscribe(subscription, queue) => {
                if self.table.subscribed(&subscription.queue).is_none() {
                    self.counter += 1;
                    self.table.sources.insert(self.counter, Source::new(&subscription, queue, now));
                }
            }
            Command::Unsubscribe(name, done) => {
                let Some(source) = self.table.subscribed(&name) else { return };
                source.unsubscribe(now);
                let queue = source.queue.clone();
                self.calls.spawn(async move {
                    queue.unsubscribed().await;
                    drop(done);
                    (Call::Unsubscribed, Ok(()))
                });
            }
            Command::SetPrefetch(prefetch) => self.table.prefetch = prefetch,
            Command::Settle(settlements) => {
                settlements.into_iter().for_each(|one| self.table.settle(one, now))
            }
            Command::Close => {}
        }
    }

    fn act(&mut self) {
        let now = Instant::now();
        self.table.sources.retain(|_, source| !source.is_finished());
        for source in self.table.sources.values_mut() {
            // An extension came too late, so other consumers may have these messages. No delivery so far may start.
            if source.take_expiry(now) {
                self.claim.forfeit(self.table.last_tag);
                source.leases.release_undelivered(now);
            }
            source.advance(now); // ends reservations, releases messages without a slot, and extends leases
        }
        let counts = self.table.sources.values().any(|source| source.queue.counts_deliveries());
        self.counts_deliveries.store(counts, Ordering::Relaxed);
        // The claim reaches as far as the leases of every queue are certain to hold.
        let terms = self.table.sources.values().map(Source::certain_term);
        self.claim.extend(now + terms.min().unwrap_or_default());
        while let Some(delivery) = self.table.next_delivery(now) {
            let _ = self.events.send(Event::Delivery(delivery));
        }
        for (&key, source) in &mut self.table.sources {
            while let Some((change, receipts)) = source.leases.outbox.start(&source.limits) {
                let (queue, lease) = (source.queue.clone(), source.limits.lease);
                self.calls.spawn(async move {
                    let outcome = match change {
                        Change::Extend => queue.extend(&receipts, lease).await,
                        Change::Delete => queue.delete(&receipts).await,
                        Change::Reject => queue.reject(&receipts).await,
                        Change::Release => queue.extend(&receipts, Duration::ZERO).await,
                    };
                    (Call::Change(key, change), outcome)
                });
            }
        }
        while let Some((key, count)) = self.table.next_demand()
            && let Some(source) = self.table.sources.get_mut(&key)
        {
            self.counter += 1;
            let id = DemandId { source: key, number: self.counter };
            let withdrawn = source.open_demand(id.number, count, now);
            let demand = Demand { id, count, supplies: self.supplies.clone(), withdrawn };
            let queue = source.queue.clone();
            self.calls.spawn(async move { (Call::Receive(id), queue.receive(&demand).await) });
        }
    }

    /// Waits for messages, the end of a call or a deadline. It is safe to cancel.
    async fn progress(&mut self) -> Result<(), Error> {
        let deadline = self.table.sources.values().filter_map(Source::deadline).min();
        tokio::select! {
            Some((id, messages)) = self.supplied.recv() => self.on_supply(id, messages),
            Some(joined) = self.calls.join_next() => {
                let (call, outcome) = joined.map_err(|panic| Error::Lost(panic.to_string()))?;
                return self.on_return(call, outcome);
            }
            () = sleep_until(deadline.unwrap_or_else(Instant::now)), if deadline.is_some() => {}
        }
        Ok(())
    }

    fn on_supply(&mut self, id: DemandId, messages: Vec<Leased>) {
        if let Some(source) = self.table.sources.get_mut(&id.source) {
            source.supply(id.number, messages, Instant::now());
        }
    }

    fn on_return(&mut self, call: Call, outcome: Result<(), Error>) -> Result<(), Error> {
        // A call has sent its messages before it ended, and they must be counted before its demand is closed.
        while let Ok((id, messages)) = self.supplied.try_recv() {
            self.on_supply(id, messages);
        }
        // A deleted queue ends only its own subscription. Any other error ends the connection.
        let is_deleted = matches!(outcome, Err(Error::NotFound(_)));
        match call {
            Call::Receive(id) => {
                if let Some(source) = self.table.sources.get_mut(&id.source) {
                    source.close_demand(id.number);
                    if is_deleted && source.is_subscribed {
                        source.unsubscribe(Instant::now());
                        let _ = self.events.send(Event::Cancelled { queue: source.name.to_string() });
                    }
                }
            }
            Call::Change(key, change) => {
                self.table.sources.entry(key).and_modify(|source| source.leases.outbox.finish(change));
            }
            Call::Unsubscribed => {}
        }
        if is_deleted { Ok(()) } else { outcome }
    }
}
