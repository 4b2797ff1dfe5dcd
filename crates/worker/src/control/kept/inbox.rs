//! Keeps revokes and pauses on RabbitMQ for workers that start later.
//!
//! The *inbox* is a queue that collects recent commands. It is bound to the exchange of commands, so a sender needs to
//! do nothing more. An exchange in between leaves out the commands that have a routing key
//! ([`ControlSettings::address`]). To *fold* is to move the commands into the *snapshot*, their summary in a ledger.
//!
//! Only its consumer can read a queue, and only its holder a ledger. If a thousand starting workers took turns, they
//! would need minutes. So each puts a question into the inbox. One of them, the *reader*, folds the inbox and answers
//! all by their *mailboxes*, the queues of remote control. Any worker takes that role when the inbox has no consumer,
//! and gives it up when no more questions come.

use std::sync::Arc;
use std::time::Duration;

use celeriac_broker::backoff::Backoff;
use celeriac_broker::ledger::{Ledger, Purpose};
use celeriac_broker::{
    Address, Binding, Connection, Delivery, Error, Event, Exchange, ExchangeKind, Inbox, Prefetch, Queue,
    QueueKind, QueueLoad, Settlement, Subscription, Topology,
};
use celeriac_protocol::control::{self, Request};
use celeriac_protocol::{Message, Value};
use tokio::time::{Instant, timeout, timeout_at};

use super::keeper::Keeper;
use super::record::{digest, request};
use super::snapshot::{Snapshot, ledger_name, message_of};
use crate::base::wall::now;
use crate::broker::topology::ControlSettings;
use crate::control::request::read_request;
use crate::shared::Consumer;

/// The method of a question. Its arguments are the `node` that asks and the `digest` of the revoked ids that it has.
const QUESTION: &str = "celeriac_ask_for_revokes";
/// While no worker runs, the oldest commands make room beyond these limits.
const MAX_MESSAGES: i64 = 100_000;
const MAX_BYTES: i64 = 64 << 20;
/// The most messages that are folded before the snapshot is saved.
const BATCH: u16 = 1000;
/// A batch of this size shows that more messages wait, so the reader stays.
const BUSY: usize = 50;
/// How long a reader waits for another question.
const LINGER: Duration = Duration::from_secs(3);
/// The first and the longest time between two checks whether the inbox has a reader.
const POLL_INTERVALS: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(6));

pub(super) fn address(control: &ControlSettings) -> Address {
    Address::queue(queue(control).name)
}

/// RabbitMQ refuses other arguments than the queue has, so none depends on a setting.
fn queue(control: &ControlSettings) -> Queue {
    let mut queue = Queue::new(format!("celeriac.{}", ledger_name(control)));
    queue.kind = QueueKind::Quorum;
    queue.arguments.insert("x-single-active-consumer", true);
    queue.arguments.insert("x-delivery-limit", i64::from(i32::MAX));
    queue.arguments.insert("x-max-length", MAX_MESSAGES);
    queue.arguments.insert("x-max-length-bytes", MAX_BYTES);
    // Otherwise a policy could make a full inbox refuse all commands.
    queue.arguments.insert("x-overflow", "drop-head");
    queue
}

/// Declares the inbox with dead letters that reach no queue, so that no policy adds old commands to the app's dead
/// letters. An inbox that exists without these arguments stays as it is.
async fn declare(connection: &dyn Connection, control: &ControlSettings) -> Result<QueueLoad, Error> {
    let nowhere = Some("celeriac.nowhere".to_owned());
    let own = Queue {
        dead_letter_exchange: Some(String::new()),
        dead_letter_routing_key: nowhere,
        ..queue(control)
    };
    match connection.declare_and_count(&own).await {
        Err(Error::Precondition(_)) => connection.declare_and_count(&queue(control)).await,
        load => load,
    }
}

/// The queue in which RabbitMQ keeps commands for `celeriac_keep_revokes`, with an exchange of the same name.
pub fn topology(control: &ControlSettings) -> Topology {
    let queue = queue(control);
    let mut topology = control.requests();
    topology.exchanges.push(Exchange::new(&queue.name, ExchangeKind::Direct));
    topology.bindings.push(Binding::new(&queue.name, &queue.name, ""));
    topology.queues.push(queue);
    topology
}

/// Asks the reader for all kept revokes, and waits for its answer. If there is no reader, this worker becomes it.
pub(super) async fn ask(
    consumer: &Consumer,
    keeper: &Keeper,
    connection: &dyn Connection,
) -> Result<(), Error> {
    let (control, mut answers) = (&consumer.settings.control, keeper.answers.subscribe());
    let (mut polls, mut has_asked) = (Backoff::new(POLL_INTERVALS.0, POLL_INTERVALS.1), false);
    loop {
        let load = declare(connection, control).await?;
        // Without a reader, the question is repeated: its answer may have gone to another connection that still had
        // this worker's mailbox.
        if !std::mem::replace(&mut has_asked, true) || load.consumers == 0 {
            let known = digest(&consumer.revokes.ids());
            let question =
                request(QUESTION, [("node", consumer.hostname().into()), ("digest", known.into())]);
            connection.publish(&address(control), message_of(consumer, question).await?).await?;
        }
        if load.consumers == 0 {
            keeper.needs_reader.notify_one();
        }
        if timeout(polls.pause(), answers.changed()).await.is_ok() {
            return answers.borrow().clone().map_or(Ok(()), Err); // an error says why no answer will come
        }
    }
}

/// Whether the inbox has messages, and no reader.
pub(super) async fn needs_fold(consumer: &Consumer, connection: &dyn Connection) -> Result<bool, Error> {
    let load = declare(connection, &consumer.settings.control).await?;
    Ok(load.consumers == 0 && load.messages > 0)
}

/// Acts as the reader until the inbox is quiet. It uses a connection that the broker soon closes if this worker
/// freezes.
pub(super) async fn take_turn(consumer: &Consumer, keeper: &Keeper) -> Result<(), Error> {
    let connection = consumer.control_broker().transport.connect_for_ledgers().await?;
    let outcome = read(consumer, keeper, &connection).await;
    connection.close().await;
    outcome
}

async fn read(consumer: &Consumer, keeper: &Keeper, connection: &Arc<dyn Connection>) -> Result<(), Error> {
    let control = &consumer.settings.control;
    // The exchange is transient, so a restart of the broker may have removed the binding.
    connection.declare(&Topology { queues: Vec::new(), ..topology(control) }).await?;
    let amqp =
        connection.amqp().ok_or(Error::Unsupported { transport: "broker's", what: "bind exchanges" })?;
    amqp.bind_exchange(&control::exchange(&control.namespace), &queue(control).name).await?;
    let (session, mut deliveries) = connection.open_session(Prefetch::Queue(BATCH)).await?;
    session.subscribe(&Subscription::new(queue(control).name)).await?;
    // Nothing arrives while another worker is the active consumer.
    let Some(mut batch) = next(&mut deliveries, Instant::now() + LINGER).await? else { return Ok(()) };
    let (ledger, rows) = connection.hold(&ledger_name(control), Purpose::Storage).await?;
    let snapshot = Snapshot::load(consumer, &rows).await;
    let mut reader = Reader { consumer, keeper, connection: &**connection, ledger, snapshot, answers: None };
    let mut end = Instant::now() + LINGER;
    loop {
        let tags: Vec<_> = batch.iter().map(|delivery| Settlement::Ack(delivery.tag)).collect();
        if reader.handle(batch).await? || tags.len() >= BUSY {
            end = Instant::now() + LINGER;
        }
        session.settle(&tags).await?;
        match next(&mut deliveries, end).await? {
            Some(more) => batch = more,
            None => break,
        }
    }
    reader.ledger.release().await;
    Ok(())
}

/// The deliveries that have arrived, or `None` at the deadline.
async fn next(deliveries: &mut Inbox, deadline: Instant) -> Result<Option<Vec<Delivery>>, Error> {
    let mut events = Vec::new();
    if Instant::now() >= deadline
        || timeout_at(deadline, deliveries.recv_many(&mut events, BATCH.into())).await.unwrap_or(0) == 0
    {
        return Ok(None);
    }
    let delivery = |event| match event {
        Event::Delivery(delivery) => Ok(delivery),
        Event::Cancelled { queue } => {
            Err(Error::Lost(format!("the broker cancelled the consumer of {queue}")))
        }
        Event::Lost(error) => Err(error),
    };
    events.into_iter().map(delivery).collect::<Result<_, _>>().map(Some)
}

struct Reader<'a> {
    consumer: &'a Consumer,
    keeper: &'a Keeper,
    connection: &'a dyn Connection,
    ledger: Box<dyn Ledger>,
    snapshot: Snapshot,
    /// The encoded answers. They are cached until the snapshot changes, so that they are signed once for all who ask.
    answers: Option<Answers>,
}

/// A worker whose revoked ids have this `digest` gets the answer `without_ids`. Any other gets the `whole` snapshot.
struct Answers {
    digest: String,
    whole: Message,
    without_ids: Message,
}

impl Reader<'_> {
    /// Stores the revokes of a batch, and then answers its questions. Returns whether it had questions.
    async fn handle(&mut self, batch: Vec<Delivery>) -> Result<bool, Error> {
        let (mut has_changed, mut questions) = (false, Vec::new());
        for Delivery { message, .. } in batch {
            // Each worker gets the same command in its mailbox, and logs there if it is invalid.
            let Ok((request, _)) = read_request(self.consumer, &message).await else { continue };
            if request.method == QUESTION {
                questions.push(request);
            } else {
                has_changed |= self.snapshot.record.apply(request, time_of(&message), now());
            }
        }
        if has_changed {
            self.answers = None;
            self.snapshot.save(self.consumer, &*self.ledger).await?;
        }
        if !questions.is_empty() {
            self.answer(&questions).await?;
        }
        Ok(!questions.is_empty())
    }

    async fn answer(&mut self, questions: &[Request]) -> Result<(), Error> {
        let consumer = self.consumer;
        let answers = match self.answers.take() {
            Some(answers) => answers,
            None => {
                self.snapshot.record.purge(now());
                let whole = message_of(consumer, self.snapshot.record.whole()).await?;
                let without_ids = message_of(consumer, self.snapshot.record.without_ids()).await?;
                Answers { digest: self.snapshot.record.digest(), whole, without_ids }
            }
        };
        for question in questions {
            let text = |name| question.arguments.get(name).and_then(Value::as_str).unwrap_or_default();
            if text("node") == consumer.hostname() {
                self.keeper.take_answer(consumer, &mut self.snapshot.record);
                continue;
            }
            let mailbox = Address::queue(control::queue(text("node"), &consumer.settings.control.namespace));
            let mut answer =
                if text("digest") == answers.digest { &answers.without_ids } else { &answers.whole }.clone();
            answer.properties.delivery_mode = Some(1); // transient
            // Any other error concerns only that mailbox.
            if let Err(lost @ Error::Lost(_)) = self.connection.publish(&mailbox, answer).await {
                return Err(lost);
            }
        }
        self.answers = Some(answers);
        Ok(())
    }
}

/// About when a command was sent. The header `expires` adds the sender's timeout, which is only a second by default.
fn time_of(message: &Message) -> f64 {
    message.headers.get("expires").and_then(Value::as_f64).filter(|time| *time > 0.0).unwrap_or_else(now)
}
