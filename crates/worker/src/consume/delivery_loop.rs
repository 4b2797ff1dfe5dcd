//! Drives the dispatch machine for one connection: it gathers the machine's inputs, and `actions.rs` does what it decides.

mod actions;
mod queues;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use celeriac_broker::{Error, Event, Inbox, Session};
use futures_util::StreamExt;
use futures_util::future::{BoxFuture, OptionFuture};
use futures_util::stream::FuturesUnordered;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep_until, timeout};

use super::admission::Admission;
use super::dispatcher::{Dispatch, Dispatcher};
use super::sessions::{self, Sessions};
use super::subscribe::Subscriber;
use super::suspects::Suspects;
use super::watchdog::{self, Watchdog};
use crate::acks::SessionAcks;
use crate::broker::connection::DisconnectReporter;
use crate::dispatch::{Input, QueueId};
use crate::request::{self, Request};
use crate::worker::consumer::{Change, Consumer};

/// The most events that are taken from the inbox at once.
const BATCH: usize = 256;
/// How soon another runner is woken for requests that wait behind tasks which used to be short.
const WAKE: Duration = Duration::from_millis(5);
/// How long a copy that is on its way may delay the end.
const COPY_TIMEOUT: Duration = Duration::from_secs(5);

type Requests = FuturesUnordered<BoxFuture<'static, Result<Input<Box<Request>>, Error>>>;

/// Receives deliveries until the step becomes quiet or the connection is lost.
pub(super) struct DeliveryLoop {
    pub consumer: Arc<Consumer>,
    pub dispatcher: Dispatcher,
    pub subscriber: Subscriber,
    pub watchdog: Watchdog,
    pub reporter: DisconnectReporter,
    /// All sessions. The last one is that of the next two fields.
    pub sessions: Arc<Sessions>,
    pub session: Arc<dyn Session>,
    pub acks: Arc<SessionAcks>,
    pub admission: Option<Admission>,
    pub suspects: Option<Suspects>,
    pub open: Open,
}

/// What the loop has begun.
#[derive(Default)]
pub(super) struct Open {
    /// After a renewal, a queue also has the copy of its name that the current consumer's deliveries carry.
    queues: HashMap<String, (QueueId, Option<Arc<str>>)>,
    last_queue: QueueId,
    renewals: Requests,
    copies: Requests,
    questions: Requests,
}

impl DeliveryLoop {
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
                taken = inbox.recv_many(&mut events, BATCH) => {
                    idle_since = Instant::now();
                    if taken == 0 { Err(Error::Lost("the session ended".to_owned())) } else { self.take(&mut events).await }
                }
                () = reports.wait(), if self.dispatcher.machine.awaits_reports() => Ok(()),
                Some(answer) = self.open.renewals.next() => answer.map(|input| self.dispatcher.handle(input)),
                Some(answer) = self.open.copies.next() => answer.map(|input| self.dispatcher.handle(input)),
                Some(answer) = self.open.questions.next() => answer.map(|input| self.dispatcher.handle(input)),
                Some(change) = changes.recv() => self.change(change).await,
                Some(()) = OptionFuture::from(self.admission.as_ref().map(Admission::wait)) => Ok(()),
                Ok(()) = boost.changed() => Ok(()),
                () = &mut timer => match idle_since.elapsed() < watchdog::INTERVAL {
                    true => Ok(()),
                    false => {
                        idle_since = Instant::now();
                        self.check_queues().await
                    }
                },
            };
            let stepped = async {
                outcome?;
                self.replace_session(&mut inbox).await?;
                self.advance().await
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
            self.dispatcher.receiver.reap();
        };
        self.sessions.void();
        self.keep_copies();
        self.give_back();
        self.reporter.report(error);
        self.dispatcher.end()
    }

    /// Lets the machine and the store of limits do all that is due, and returns when more will be.
    async fn advance(&mut self) -> Result<Option<Instant>, Error> {
        let mut next = self.step().await?;
        if let Some(admission) = &mut self.admission
            && admission.advance(&mut self.dispatcher).await
        {
            next = self.step().await?;
        }
        self.consumer.queues.set_prefetching(self.dispatcher.machine.prefetching());
        Ok(next)
    }

    /// Stops consuming, and returns tasks that have not started to their queues.
    async fn quiet(mut self, mut inbox: Inbox) -> Dispatch {
        self.subscriber.unsubscribe_all(&*self.session).await;
        let returned = &self.consumer.requests.returned;
        returned.add_unnamed(self.dispatcher.machine.parked());
        while let Ok(event) = inbox.try_recv() {
            if let Event::Lost(_) = event {
                self.sessions.void();
            } else if let Event::Delivery(delivery) = event {
                drop(self.acks.deliver(delivery.tag));
                if let (_, Ok(message)) = request::read(delivery, &self.consumer.settings.accept) {
                    returned.add(&message.headers);
                }
            }
        }
        sessions::void_when_lost(inbox, self.sessions.clone());
        self.keep_copies();
        let admission = self.admission.take();
        self.give_back();
        if let Some(mut admission) = admission {
            admission.end(&mut self.dispatcher).await;
        }
        let _ = timeout(COPY_TIMEOUT, self.open.copies.count()).await;
        self.dispatcher.receiver.finish().await;
        self.dispatcher.end()
    }

    fn keep_copies(&self) {
        self.session
            .keep_copies(&mut self.dispatcher.machine.countdowns().filter_map(|task| task.delivery()));
    }

    /// Returns all tasks that have not started to their queues.
    fn give_back(&mut self) {
        let machine = &mut self.dispatcher.machine;
        self.acks.gather(|| {
            self.consumer.pool.executor.discard_waiting();
            drop(machine.take_waiting());
            self.admission.iter_mut().for_each(|admission| admission.give_back(machine));
        });
    }

    async fn take(&mut self, events: &mut Vec<Event>) -> Result<(), Error> {
        self.dispatcher.machine.facts.now = Instant::now();
        for event in events.drain(..) {
            self.watchdog.delivered();
            match event {
                Event::Delivery(delivery) => {
                    let from = self.open.queues.get(&*delivery.queue).map_or((0, false), |(id, name)| {
                        (*id, name.as_ref().is_none_or(|name| Arc::ptr_eq(name, &delivery.queue)))
                    });
                    // A queue without a type may be a quorum queue by the default of its virtual host.
                    let has = |name| delivery.message.headers.get(name).is_some();
                    if delivery.redelivered && (has("x-delivery-count") || has("x-acquired-count")) {
                        self.dispatcher.handle(Input::CountsDeliveries(from.0));
                    }
                    let ack = self.acks.deliver(delivery.tag);
                    self.dispatcher.receive(delivery, ack, Some(from)).await;
                }
                Event::Cancelled { queue } => self.subscribe_again(&queue).await?,
                Event::Lost(error) => return Err(error),
            }
        }
        Ok(())
    }
}
