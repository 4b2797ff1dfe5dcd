//! The step that receives requests of remote control in this worker's queue, its *mailbox*, and sends the answers
//! (`celery/worker/pidbox.py`, `kombu/pidbox.py`).

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use celeriac_broker::backoff::Backoff;
use celeriac_broker::{Address, Delivery, Error};
use celeriac_protocol::control::commands::PAUSING;
use celeriac_protocol::control::{ReplyTo, Request};
use celeriac_protocol::{Map, Message, Value};
use futures_util::FutureExt;
use tokio::task::{JoinHandle, JoinSet};

use super::arguments::cut;
use super::commands::Commands;
use super::error::{Answer, invalid};
use super::request::{is_broadcast, read_request};
use super::{inspect, order};
use crate::base::wall::now;
use crate::broker::connection::Mailbox;
use crate::broker::topology::encode;
use crate::cluster::{is_for_all, watched};
use crate::settings::GossipMode;
use crate::shared::{Consumer, Include, Step};

/// How long it may take to send an answer.
const REPLY_TIMEOUT: Duration = Duration::from_secs(5);
/// The first and the longest time between two attempts to open a mailbox that is in use.
const MAILBOX_RETRY: Duration = Duration::from_millis(500);
const LONGEST_MAILBOX_RETRY: Duration = Duration::from_secs(8);
/// The longest ticket that an answer repeats, in bytes: a header that is too large would close the connection.
const TICKET: usize = 1024;
/// After this time, later commands may *overtake* a slow one, which goes on in the background. A revoke is overtaken as
/// soon as it has to wait.
const SLOW: Duration = Duration::from_millis(100);
/// The most overtaken commands that run at once.
const MAX_OVERTAKEN: usize = 1000;

/// Answers requests, independently of the tasks.
pub(crate) struct Control {
    commands: Arc<Commands>,
    answering: Option<JoinHandle<()>>,
}

impl Control {
    pub(crate) fn new(commands: Commands) -> Self {
        Control { commands: Arc::new(commands), answering: None }
    }
}

#[async_trait]
impl Step for Control {
    fn label(&self) -> &'static str {
        "Control"
    }

    fn requires(&self) -> &'static [&'static str] {
        &["Mingle"]
    }

    fn include(&self, consumer: &Consumer) -> Include {
        Include::when(consumer.settings.enable_remote_control, "worker_enable_remote_control is off")
    }

    async fn start(&mut self, consumer: &Arc<Consumer>) -> Result<(), Error> {
        let mailbox = match open(consumer).await {
            Ok(mailbox) => Some(mailbox),
            Err(error) if is_taken(&error) => {
                tracing::warn!(
                    "A node named {} is already using this process mailbox, perhaps this one before it \
                     reconnected: {error}",
                    consumer.hostname()
                );
                None
            }
            Err(error) => return Err(error),
        };
        let (consumer, commands) = (consumer.clone(), self.commands.clone());
        self.answering = Some(tokio::spawn(async move {
            match mailbox {
                Some(mailbox) => answer(&consumer, &commands, mailbox).await,
                None => wait_and_answer(&consumer, &commands).await,
            }
        }));
        Ok(())
    }

    async fn stop(&mut self) {
        if let Some(answering) = self.answering.take() {
            answering.abort();
            let _ = answering.await;
        }
    }
}

async fn open(consumer: &Consumer) -> Result<Mailbox, Error> {
    let mut topology = consumer.settings.control.mailbox(consumer.hostname());
    // Celery 5.7 makes the mailbox exclusive by default, but kombu obeys that only on AMQP. Elsewhere it is dropped
    // here too, because a frozen worker of the same name could keep all commands from this one.
    if consumer.installed.is_5_7 && !consumer.broker.transport.quirks().speaks_amqp {
        topology.queues.iter_mut().for_each(|queue| queue.exclusive = false);
    }
    consumer.control_broker().listen(&topology).await
}

/// Whether the mailbox is exclusive to another connection or has other options (errors 405 and 406). It may be the one
/// of this worker's earlier connection: the broker deletes it when it notices that the connection is lost.
fn is_taken(error: &Error) -> bool {
    matches!(error, Error::AccessRefused { .. } | Error::Precondition(_)) && !error.is_recoverable()
}

/// Tries to open the mailbox again and again, while tasks already run.
async fn wait_and_answer(consumer: &Arc<Consumer>, commands: &Arc<Commands>) {
    let mut pauses = Backoff::new(MAILBOX_RETRY, LONGEST_MAILBOX_RETRY);
    loop {
        tokio::time::sleep(pauses.pause()).await;
        match open(consumer).await {
            Ok(mailbox) => {
                tracing::info!("the process mailbox is free again");
                return answer(consumer, commands, mailbox).await;
            }
            Err(error) if is_taken(&error) => {}
            Err(error) => return consumer.control_broker().reporter().report(error),
        }
    }
}

async fn answer(consumer: &Arc<Consumer>, commands: &Arc<Commands>, mut mailbox: Mailbox) {
    // Commands run one at a time. One that is overtaken goes on in this set.
    let mut overtaken = JoinSet::new();
    while let Some(delivery) = mailbox.recv().await {
        // Acknowledged first, as in kombu: a command must not be repeated.
        if mailbox.done(delivery.tag).await.is_err() {
            return;
        }
        let Some((request, foreign)) = accept(consumer, commands, &delivery).await else { continue };
        while overtaken.try_join_next().is_some() {}
        if overtaken.len() >= MAX_OVERTAKEN {
            overtaken.join_next().await;
        }
        let is_revoke = order::is_revoke(commands, &request.method);
        let max_wait = if commands.may_be_overtaken(&request.method) { SLOW } else { Duration::MAX };
        let mut handling = Box::pin(handle(consumer.clone(), commands.clone(), delivery, request, foreign));
        let is_done = if is_revoke {
            // One poll applies the revoke. `unconstrained` keeps tokio from making it yield before that.
            tokio::task::unconstrained(&mut handling).now_or_never().is_some()
        } else {
            tokio::time::timeout(max_wait, &mut handling).await.is_ok()
        };
        if !is_done {
            overtaken.spawn(handling);
        }
        // No further command is read while too many revoked tasks wait for the result store.
        consumer.revoked_results.room().await;
    }
}

/// Returns the request if it is for this worker, and whether it is `foreign`: only the program's codec reads it, and
/// so encodes the answer.
async fn accept(consumer: &Consumer, commands: &Commands, delivery: &Delivery) -> Option<(Request, bool)> {
    consumer.settings.control.hear(&delivery.message);
    // `hear` adjusts remote control's own logical clock to the client's. As in Celery, that of events only ticks.
    consumer.clock().forward();
    let (request, foreign) = match read_request(consumer, &delivery.message).await {
        Ok(read) => read,
        Err(error) => {
            consumer.counters.invalid_control.count();
            tracing::error!("Cannot decode a remote control request: {}", cut(&error));
            return None;
        }
    };
    consumer.traffic.received(&format!("control.{}", commands.known(&request.method)));
    // The keeper stores revokes and pauses for workers that start later, and takes the requests that are its own.
    let request = commands.keeper.hear(consumer, request, &delivery.message)?;
    request.is_for(consumer.hostname()).then_some((request, foreign))
}

/// Carries out a request, and sends an answer if one is wanted.
async fn handle(
    consumer: Arc<Consumer>,
    commands: Arc<Commands>,
    delivery: Delivery,
    request: Request,
    foreign: bool,
) {
    let consumer = &consumer;
    let is_broadcast = is_broadcast(&request);
    let Request { method, arguments, ticket, reply_to, destination, .. } = request;
    let shown = ticket.as_deref().map_or("none", cut);
    tracing::debug!("pidbox received method {} [ticket:{shown}]", cut(&method));
    // Only some workers answer mingle's `hello`. An answer has all revoked ids, too expensive if nobody needs them.
    let is_unanswered = method == "hello"
        && (has_expired(&delivery.message)
            || (destination.is_none() && !answers_hello(consumer, &arguments)));
    let method = method.as_str();
    let answer = |outcome: Answer| async move {
        let outcome = outcome.unwrap_or_else(|error| {
            consumer.counters.invalid_control.count();
            tracing::error!("pidbox command error: {}: {error}", cut(method));
            Map::from_iter([("error", Value::from(error.to_string()))]).into()
        });
        // As in Celery, `shutdown` has no answer.
        if let Some(reply_to) = reply_to.filter(|_| !is_unanswered && method != "shutdown") {
            reply(consumer, &reply_to, ticket, outcome, foreign).await;
        }
    };
    // A command `is_own` if the program has registered it, which replaces a built-in one of that name.
    if is_unanswered && !commands.is_own(method) {
        answer(inspect::learn_from_hello(consumer, &arguments).map(|()| Value::Null)).await;
    } else if PAUSING.contains(&method) && !commands.is_own(method) && !is_broadcast {
        let reason = "a pause is for all workers; cancel_consumer and add_consumer are for some";
        answer(Err(invalid(reason))).await;
    } else {
        order::call(consumer, &commands, (method, arguments), answer).await;
    }
}

/// Whether the sender has stopped waiting for answers. Such a request is still carried out, as in kombu.
fn has_expired(request: &Message) -> bool {
    /// Seconds for late answers, which mingle still reads, and for clocks that differ.
    const MARGIN: f64 = 30.0;
    let expires = request.headers.get("expires").and_then(Value::as_f64);
    expires.is_some_and(|expires| expires > 0.0 && now() > expires + MARGIN)
}

/// Whether this worker answers a broadcast `hello`. Its arguments say whether the sender wants every worker's answer
/// (`is_for_all`), and whether the watchers have answered it already (`watched`).
fn answers_hello(consumer: &Consumer, arguments: &Map) -> bool {
    let settings = &consumer.settings;
    if !settings.gossip || settings.gossip_mode == GossipMode::Classic || is_for_all(arguments) {
        return true;
    }
    let has_ids = !consumer.revokes.ids().is_empty();
    consumer.cluster.answers_hello(consumer.hostname(), watched(arguments), has_ids, settings.gossip_watchers)
}

/// Sends an answer. It only goes to the exchange for answers: publishing to a missing exchange would close the channel.
async fn reply(
    consumer: &Consumer,
    reply_to: &ReplyTo,
    ticket: Option<String>,
    outcome: Value,
    foreign: bool,
) {
    let settings = &consumer.settings.control;
    let exchange = settings.replies();
    if reply_to.exchange != exchange.exchanges[0].name {
        consumer.counters.invalid_control.count();
        return tracing::warn!(
            "not replying to a remote control request: it names the unknown exchange {:?}",
            cut(&reply_to.exchange)
        );
    }
    if ticket.as_ref().is_some_and(|ticket| ticket.len() > TICKET) {
        consumer.counters.invalid_control.count();
        return tracing::warn!(
            "not replying to a remote control request: its ticket is longer than {TICKET} bytes"
        );
    }
    let encoded = match settings.reply(consumer.hostname(), outcome, ticket) {
        Ok(message) => encode(consumer.codec.as_deref(), message, &settings.accept, foreign).await,
        Err(error) => Err(error.to_string()),
    };
    let mut message = match encoded {
        Ok(message) => message,
        Err(error) => return tracing::error!("cannot encode a remote control reply: {error}"),
    };
    let address = Address::exchange(&reply_to.exchange, &reply_to.routing_key);
    let publisher = consumer.producer.control_publisher();
    // On such a broker, the queue for replies may never expire, so each reply has to.
    if publisher.transport().quirks().kombu_hides_expiry {
        message.properties.expiration = Some(settings.reply_lifetime().as_millis().to_string());
    }
    match publisher.within(REPLY_TIMEOUT, publisher.publish_to(&exchange, &address, message)).await {
        Some(Ok(_)) => consumer.traffic.sent("reply"),
        Some(Err(error)) => tracing::debug!("nobody waits for a remote control answer: {error}"),
        None => tracing::warn!("cannot send a remote control reply within {REPLY_TIMEOUT:?}"),
    }
}
