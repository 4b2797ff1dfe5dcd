//! Drives the dispatch machine for one connection: it gathers the machine's inputs, and `actions.rs` does what it decides.
//!
//! The *inbox* is the channel on which a session passes on its deliveries. A session is *void* once it is lost, so that
//! the broker delivers its messages again. `rescue.rs` runs tasks from memory whose messages the broker has lost; their
//! handles are *detached*. `worn.rs` replaces a countdown by a copy before its queue's delivery limit drops it.
//! `unknown.rs` holds unregistered tasks for a while. `watchdog.rs` notices a broker that has stopped delivering.

mod actions;
mod queues;
mod stuck;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use celeriac_broker::{Delivery, Error, Event, Inbox, Session, SharedPrefetch};
use futures_util::StreamExt;
use futures_util::future::{BoxFuture, OptionFuture};
use futures_util::stream::FuturesUnordered;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep_until, timeout};

use super::admission::Admission;
use super::dispatcher::{Dispatch, Dispatcher};
use super::queue_types::QueueTypes;
use super::receive::has_large_old_body;
use super::sessions::{self, Sessions};
use super::subscribe::Subscriber;
use super::suspects::Suspects;
use super::watchdog::{self, Watchdog};
use crate::acks::SessionAcks;
use crate::base::shutdown::Shutdown;
use crate::base::spool::OUTPUT;
use crate::broker::connection::DisconnectReporter;
use crate::dispatch::{Input, QueueId};
use crate::request::{self, QUEUE_COUNTS, Request};
use crate::shared::{Change, Consumer};

/// The most events that are taken from the inbox at once.
const BATCH: usize = 256;
/// How soon another runner is woken for requests that wait behind tasks which used to be short.
const WAKE: Duration = Duration::from_millis(5);
/// How long a fetch that is on its way may delay the end.
const FETCH_TIMEOUT: Duration = Duration::from_secs(5);

/// Requests to the broker or the judge, whose answers become inputs of the machine.
type Requests = FuturesUnordered<BoxFuture<'static, Result<Input<Box<Request>>, Error>>>;

/// The answer to a fetch, which takes up to `asked` messages from a queue, whatever the prefetch limit is.
struct Fetched {
    queue: QueueId,
    asked: usize,
    deliveries: Result<Vec<Delivery>, Error>,
}

/// Receives deliveries until the worker stops consuming or the connection is lost.
pub(super) struct DeliveryLoop {
    pub consumer: Arc<Consumer>,
    pub dispatcher: Dispatcher,
    pub subscriber: Subscriber,
    pub types: QueueTypes,
    pub watchdog: Watchdog,
    pub reporter: DisconnectReporter,
    /// All sessions. `session` and `acks` belong to the last one.
    pub sessions: Arc<Sessions>,
    pub session: Arc<dyn Session>,
    pub acks: Arc<SessionAcks>,
    /// Exchanges tasks with the limit store, if there is one.
    pub admission: Option<Admission>,
    /// Asks the judge about redelivered tasks, if recovery is on.
    pub suspects: Option<Suspects>,
    pub open: Open,
}

/// The loop's subscriptions, and its requests whose answers are outstanding.
#[derive(Default)]
pub(super) struct Open {
    /// The id of each consumed queue. After a *renewal*, which replaces a RabbitMQ consumer to change its limit, a
    /// queue also has the `Arc` of its name that the new consumer's deliveries carry. Its address tells them from older
    /// ones.
    queues: HashMap<String, (QueueId, Option<Arc<str>>)>,
    last_queue: QueueId,
    sharing: SharedPrefetch,
    renewals: Requests,
    fetches: FuturesUnordered<BoxFuture<'static, Fetched>>,
    questions: Requests,
    stuck: Stuck,
}

/// Tracks a pool whose slots are all stuck because the log's output has stalled (`stuck.rs`).
#[derive(Default)]
struct Stuck {
    /// The number of started tasks, and since when it has been that.
    since: Option<(u64, Instant)>,
    /// Whether it has lasted so long that the worker leaves its queues to others.
    has_left: bool,
}

impl DeliveryLoop {
    /// Advances the machine after each input, until `quiet` says to stop. Returns what outlives the connection.
    pub(super) async fn run(
        mut self,
        mut inbox: Inbox,
        mut changes: mpsc::UnboundedReceiver<Change>,
        mut quiet: watch::Receiver<bool>,
    ) -> Dispatch {
        let (mut events, mut idle_since) = (Vec::with_capacity(BATCH), Instant::now());
        let (reports, mut boost) = (self.dispatcher.reports.clone(), self.dispatcher.boost.clone());
        let mut timer = std::pin::pin!(sleep_until(idle_since));
        let error = loop {
            let outcome = tokio::select! {
                _ = quiet.changed() => return self.quiet(inbox).await,
                // No deliveries are taken while the log's output is too far behind.
                taken = async { OUTPUT.room().await; inbox.recv_many(&mut events, BATCH).await } => {
                    idle_since = Instant::now();
                    if taken == 0 { Err(Error::Lost("the session ended".to_owned())) } else { self.take(&mut events).await }
                }
                () = reports.wait(), if self.dispatcher.machine.awaits_reports() => Ok(()),
                Some(answer) = self.open.renewals.next() => answer.map(|input| self.dispatcher.handle(input)),
                Some(fetched) = self.open.fetches.next() => self.take_fetched(fetched).await,
                Some(answer) = self.open.questions.next() => answer.map(|input| self.dispatcher.handle(input)),
                Some(countdown) = self.dispatcher.worn.next() => {
                    countdown.settle(&mut self.dispatcher.machine);
                    Ok(())
                }
                Some(change) = changes.recv() => self.change(change, &mut inbox).await,
                Some(()) = OptionFuture::from(self.admission.as_ref().map(Admission::wait)) => Ok(()),
                // The executor wants another prefetch count, or a task that waited for its writes has left its slot.
                Ok(()) = boost.changed() => Ok(()),
                () = self.consumer.pool.outbox.vacated.notified() => Ok(()),
                () = &mut timer => if idle_since.elapsed() < watchdog::INTERVAL {
                    Ok(())
                } else {
                    idle_since = Instant::now();
                    self.check_queues().await
                },
            };
            let stepped = async {
                outcome?;
                if self.is_session_full() {
                    self.replace_session(&mut inbox).await?;
                }
                let check = self.check_log(&mut inbox).await?; // leaves the queues while the log stalls
                self.advance().await.map(|next| next.into_iter().chain(check).min())
            };
            let next = match stepped.await {
                Ok(next) => next,
                Err(error) => break error,
            };
            let wake = self.consumer.pool.wake().then(|| Instant::now() + WAKE);
            let next = next.into_iter().chain(wake).fold(idle_since + watchdog::INTERVAL, Instant::min);
            if timer.is_elapsed() || next < timer.deadline() {
                timer.as_mut().reset(next);
            }
            self.dispatcher.receiver.reap(); // forgets the discarded tasks whose results are stored
        };
        // The executor would drop the waiting tasks of a void session, although the broker may have lost their
        // messages. So they are taken back first, and `rescue` can keep them.
        let recalled = self.consumer.pool.executor.take_waiting();
        self.sessions.void();
        self.give_back_with(recalled, /* may_be_lost */ true);
        self.reporter.report(error);
        self.dispatcher.end()
    }

    /// Lets the machine and the limit store do all that is due, and returns when more will be.
    async fn advance(&mut self) -> Result<Option<Instant>, Error> {
        let Dispatcher { machine, unknown, receiver, .. } = &mut self.dispatcher;
        let unknown = unknown.advance(machine, receiver, &*self.session);
        let mut next = self.step().await?;
        if let Some(admission) = &mut self.admission
            && admission.advance(&mut self.dispatcher).await
        {
            next = self.step().await?;
        }
        let Dispatcher { machine, rescue, .. } = &mut self.dispatcher;
        let prefetching = machine.prefetching();
        self.consumer.queues.set_prefetching(prefetching);
        // The marker is a queue whose absence later proves that RabbitMQ has lost the messages of these countdowns.
        if prefetching.scheduled > 0 && self.subscriber.connection.amqp().is_some() {
            rescue.marker.renew(&self.subscriber.connection, machine.facts.now);
        }
        Ok(next.into_iter().chain(rescue.next_due(machine.facts.wall)).chain(unknown).min())
    }

    /// Stops consuming, and returns tasks that have not started to their queues.
    async fn quiet(mut self, mut inbox: Inbox) -> Dispatch {
        // None of them may start while the broker is slow to answer, nor return to this consumer.
        let recalled = self.consumer.pool.executor.take_waiting();
        self.subscriber.unsubscribe_all(&*self.session).await;
        // The log lists the returned tasks. Countdowns that are parked in the broker have no details here.
        let returned = &self.consumer.requests.returned;
        returned.add_unnamed(self.dispatcher.machine.parked());
        let mut events = Vec::new();
        while let Ok(Some(fetched)) = timeout(FETCH_TIMEOUT, self.open.fetches.next()).await {
            events.extend(fetched.deliveries.into_iter().flatten().map(Event::Delivery));
        }
        events.extend(std::iter::from_fn(|| inbox.try_recv().ok()));
        for event in events {
            if let Event::Lost(error) = event {
                self.consumer.requests.disconnected(&error);
                self.sessions.void();
            } else if let Event::Delivery(delivery) = event {
                // Dropping the handle requeues the message. It is read only for the log, unless that is expensive.
                drop(self.acks.deliver(delivery.tag));
                if has_large_old_body(&delivery.message) {
                    returned.add_unnamed(1);
                } else if let (_, Ok(message)) = request::read(delivery, &self.consumer.settings.accept) {
                    returned.add(&message.headers);
                }
            }
        }
        sessions::void_when_lost(inbox, self.sessions.clone(), self.consumer.requests.clone());
        let is_ending = self.consumer.shutdown.current() >= Shutdown::Warm;
        let admission = self.admission.take();
        self.give_back_with(recalled, !is_ending);
        if let Some(mut admission) = admission {
            admission.end(&mut self.dispatcher).await;
        }
        self.dispatcher.unknown.give_back(&mut self.dispatcher.machine, &*self.session);
        self.dispatcher.worn.finish().await;
        if is_ending {
            self.dispatcher.rescue.give_up();
            self.dispatcher.rescue.marker.delete(&*self.subscriber.connection).await;
        }
        self.dispatcher.receiver.finish().await;
        self.dispatcher.end()
    }

    /// Returns all tasks that have not started to their queues.
    fn give_back(&mut self) {
        self.give_back_with(Vec::new(), /* may_be_lost */ false);
        self.dispatcher.unknown.give_back(&mut self.dispatcher.machine, &*self.session);
    }

    /// Returns the registered tasks that have not started, including those already `recalled` from the executor. With
    /// `may_be_lost`, the broker may no longer have their messages, so `rescue` keeps them until that is known.
    /// Without it, `unless_cancelled` may discard the revoked ones instead of returning them.
    fn give_back_with(&mut self, recalled: impl IntoIterator<Item = Box<Request>>, may_be_lost: bool) {
        let Dispatcher { machine, rescue, receiver, .. } = &mut self.dispatcher;
        self.acks.gather(|| {
            let waiting = recalled
                .into_iter()
                .chain(self.consumer.pool.executor.take_waiting())
                .chain(machine.take_waiting())
                .filter_map(
                    |request| if may_be_lost { Some(request) } else { receiver.unless_cancelled(request) },
                );
            let (rescued, others): (Vec<_>, Vec<_>) = waiting.partition(|request| request.ack.is_detached());
            rescued.into_iter().for_each(|request| rescue.keep_again(request));
            rescue.question(others.into_iter().filter(|_| may_be_lost), &*self.session, &self.consumer);
            self.admission.iter_mut().for_each(|admission| admission.give_back(machine));
        });
    }

    async fn take_fetched(&mut self, Fetched { queue, asked, deliveries }: Fetched) -> Result<(), Error> {
        let deliveries = deliveries?;
        let has_more = deliveries.len() == asked;
        for delivery in deliveries {
            self.watchdog.delivered();
            self.receive(delivery, (queue, false)).await; // a fetched message has come by no consumer
        }
        self.dispatcher.handle(Input::Fetched(queue, has_more));
        Ok(())
    }

    /// `from` is its queue, and whether it has come by that queue's current consumer.
    async fn receive(&mut self, delivery: Delivery, from: (QueueId, bool)) {
        // Only quorum queues add these headers. Nothing else tells the type of a queue that the worker may not declare.
        if delivery.redelivered
            && QUEUE_COUNTS.iter().any(|name| delivery.message.headers.get(name).is_some())
        {
            self.dispatcher.handle(Input::CountsDeliveries(from.0));
        }
        let ack = self.acks.deliver(delivery.tag);
        self.dispatcher.receive(delivery, ack, Some(from)).await;
    }

    async fn take(&mut self, events: &mut Vec<Event>) -> Result<(), Error> {
        self.dispatcher.machine.facts.now = Instant::now();
        for event in events.drain(..) {
            self.watchdog.delivered();
            match event {
                Event::Delivery(delivery) => {
                    // Ids start at 1, so 0 stands for a queue that is no longer consumed.
                    let from = self.open.queues.get(&*delivery.queue).map_or((0, false), |(id, name)| {
                        (*id, name.as_ref().is_none_or(|name| Arc::ptr_eq(name, &delivery.queue)))
                    });
                    self.receive(delivery, from).await;
                }
                Event::Cancelled { queue } => self.subscribe_again(&queue).await?,
                Event::Lost(error) => return Err(error),
            }
        }
        Ok(())
    }
}
