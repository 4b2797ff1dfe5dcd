//! Checks that the broker can deliver. An idle worker cannot tell from its connection: a broker that is frozen, or a
//! quorum queue without a majority, is as silent as an empty queue.
//!
//! RabbitMQ reports the length of a quorum queue even without a majority. Only starting a consumer needs one, and that
//! would take a task. The check therefore consumes the *canary*, an empty quorum queue with a member on each node.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use celeriac_broker::lock::lock;
use celeriac_broker::{
    Connection, ConnectionState, Error, Prefetch, Queue, QueueKind, Session, Subscription, Topology,
};
use tokio::time::{Instant, sleep, timeout};

use crate::base::log_target::BROKER_CHECK;
use crate::shared::Consumer;

/// The pause between two questions.
const INTERVAL: Duration = Duration::from_secs(2);
/// How long questions may go without an answer. With the pause, a fault is reported within 8 s.
const TIMEOUT: Duration = Duration::from_secs(6);
/// The pause after a refused connection. A broker with a limit needs its free connections for other clients.
const CONNECT_PAUSE: Duration = Duration::from_secs(60);
/// The empty quorum queue, which all workers of a virtual host share.
const CANARY: &str = "celeriac.majority";
/// The number of its replicas, if the cluster has so many nodes. RabbitMQ advises against more.
const MEMBERS: i64 = 7;
/// How long it outlives the last check.
const EXPIRES: Duration = Duration::from_secs(600);

const NOT_CHECKED: &str = "Readiness does not check the majority of quorum queues";

/// Asks the broker regularly while the worker consumes.
#[derive(Default)]
pub(super) struct BrokerCheck {
    broker: Question,
    majority: Question,
}

impl BrokerCheck {
    pub(super) fn verdict(&self) -> Result<(), String> {
        if self.broker.is_overdue() {
            Err("the broker does not answer".to_owned())
        } else if self.majority.is_overdue() {
            Err("quorum queues have no majority".to_owned())
        } else {
            Ok(())
        }
    }

    pub(super) async fn run(&self, consumer: &Consumer) -> ! {
        tokio::join!(self.check_broker(consumer), self.check_majority(consumer), self.log_changes()).0
    }

    async fn check_broker(&self, consumer: &Consumer) -> ! {
        loop {
            sleep(INTERVAL).await;
            let queue = consumer.queues.lock().first().map(|queue| queue.name().to_owned());
            if let (true, Some(queue)) = (consumer.lifecycle.state().consumes(), queue) {
                let asking = async {
                    let connection = consumer.connection()?;
                    // A transport that polls gets answers all the time, and needs no question.
                    let is_answered = consumer.broker.transport.quirks().is_polled
                        && connection.state() == ConnectionState::Open
                        && connection.silence().is_zero();
                    if is_answered { Ok(()) } else { connection.queue_len(&queue).await.map(drop) }
                };
                let _ = self.broker.ask(asking).await;
            }
        }
    }

    /// Runs while the broker has quorum queues. It gives up for good if the broker refuses the canary.
    async fn check_majority(&self, consumer: &Consumer) {
        let mut canary: Option<Canary> = None;
        while consumer.broker.transport.capabilities().quorum_queues {
            sleep(INTERVAL).await;
            // After a reconnect, the worker may be on another node, so the canary's connection is replaced too.
            let kept = canary.take().filter(|canary| canary.reconnects == consumer.broker.reconnects());
            if !consumer.queues.lock().iter().any(|queue| queue.queue.kind == QueueKind::Quorum) {
                self.majority.forget();
                continue;
            }
            if !consumer.lifecycle.state().consumes() {
                continue;
            }
            let Some(unchecked) = self.or_connect(kept, consumer).await else { continue };
            match self.majority.ask(unchecked.consume()).await {
                Ok(checked) => canary = Some(checked),
                Err(error) if error.is_recoverable() || matches!(error, Error::NotFound(_)) => {}
                Err(error) => return tracing::warn!(target: BROKER_CHECK, "{NOT_CHECKED}: {error}"),
            }
        }
    }

    /// The kept canary, or a new one. A connection that fails says nothing about a majority, so the check pauses.
    async fn or_connect(&self, kept: Option<Canary>, consumer: &Consumer) -> Option<Canary> {
        if kept.is_some() {
            return kept;
        }
        let reconnects = consumer.broker.reconnects();
        match consumer.broker.transport.connect().await {
            Ok(connection) => Some(Canary { session: None, connection, reconnects }),
            Err(error) => {
                self.majority.forget();
                tracing::warn!(target: BROKER_CHECK, "{NOT_CHECKED}: {error}");
                let until = Instant::now() + CONNECT_PAUSE;
                // If the whole broker was away, the check goes on as soon as the worker is back.
                while Instant::now() < until && consumer.broker.reconnects() == reconnects {
                    sleep(INTERVAL).await;
                }
                None
            }
        }
    }

    async fn log_changes(&self) {
        let mut last = Ok(());
        loop {
            sleep(INTERVAL).await;
            let verdict = self.verdict();
            match &verdict {
                _ if verdict == last => {}
                Ok(()) => tracing::warn!(target: BROKER_CHECK, "The broker passes the readiness check again"),
                Err(reason) => tracing::warn!(target: BROKER_CHECK, "The worker is not ready: {reason}"),
            }
            last = verdict;
        }
    }
}

/// Remembers since when a question was asked without an answer.
#[derive(Default)]
struct Question(Mutex<Option<Instant>>);

impl Question {
    fn is_overdue(&self) -> bool {
        lock(&self.0).is_some_and(|since| since.elapsed() >= TIMEOUT)
    }

    fn forget(&self) {
        *lock(&self.0) = None;
    }

    /// Sends a request and times it. A permanent refusal counts as an answer, since it shows that the broker responds.
    async fn ask<T>(&self, asking: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
        lock(&self.0).get_or_insert_with(Instant::now);
        let answer =
            timeout(TIMEOUT, asking).await.unwrap_or_else(|_| Err(Error::Lost("no answer".to_owned())));
        match &answer {
            Err(error) if error.is_recoverable() => {
                tracing::debug!(target: BROKER_CHECK, "the readiness check fails: {error}")
            }
            _ => self.forget(),
        }
        answer
    }
}

/// A session for the empty queue. It has a connection of its own, because RabbitMQ closes the connection of a consumer
/// that cannot start.
struct Canary {
    session: Option<Arc<dyn Session>>,
    connection: Arc<dyn Connection>,
    /// How often the worker had reconnected when this was opened.
    reconnects: u64,
}

impl Canary {
    async fn open_session(&self) -> Result<Arc<dyn Session>, Error> {
        let mut queue = Queue { kind: QueueKind::Quorum, expires: Some(EXPIRES), ..Queue::new(CANARY) };
        queue.arguments.insert("x-quorum-initial-group-size", MEMBERS);
        self.connection.declare(&Topology { queues: vec![queue], ..Topology::default() }).await?;
        Ok(self.connection.open_session(Prefetch::Queue(1)).await?.0)
    }

    /// Starts a consumer and cancels it. RabbitMQ answers the second request when a majority has stored the first.
    async fn consume(mut self) -> Result<Self, Error> {
        let session = match self.session.take() {
            Some(session) => session,
            None => self.open_session().await?,
        };
        session.subscribe(&Subscription::new(CANARY)).await?;
        session.unsubscribe(CANARY).await?;
        Ok(Canary { session: Some(session), ..self })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_a_question_without_an_answer_for_the_timeout_fails() {
        let check = BrokerCheck::default();
        let (lost, refused) = (Error::Lost(String::new()), Error::NotFound(String::new()));
        for (error, passes) in
            [(&lost, true), (&refused, true), (&lost, true), (&lost, false), (&refused, true)]
        {
            let _ = check.broker.ask(async { Err::<(), _>(error.clone()) }).await;
            assert_eq!(check.verdict().is_ok(), passes);
            sleep(TIMEOUT).await;
        }
        let _ = check.majority.ask(std::future::pending::<Result<(), Error>>()).await;
        assert_eq!(check.verdict().unwrap_err(), "quorum queues have no majority");
    }
}
