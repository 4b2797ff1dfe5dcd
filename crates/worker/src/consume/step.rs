//! The step (Celery's bootstep) that consumes the task queues (`celery/worker/consumer/tasks.py`).

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use async_trait::async_trait;
use celeriac_broker::{Error, Prefetch, SharedPrefetch};
use tokio::sync::watch;
use tokio::task::JoinHandle;

use super::admission::Admission;
use super::delivery_loop::DeliveryLoop;
use super::dispatcher::{Dispatch, Dispatcher, celery_count, rules};
use super::priorities::explain_order;
use super::queue_types::{QueueTypes, refuses_sharing};
use super::sessions::Sessions;
use super::subscribe::Subscriber;
use super::suspects::Suspects;
use super::watchdog::Watchdog;
use crate::acks::SessionAcks;
use crate::limits::ensure_one_store;
use crate::shared::{Consumer, Step};

/// Declares the task queues, and runs the delivery loop. Its fields outlive connections.
#[derive(Default)]
pub(crate) struct ConsumeTasks {
    running: Option<Running>,
    /// The dispatch machine and its state between two connections. The delivery loop owns it while that runs.
    dispatch: Option<Dispatch>,
    /// Whether the watchdog has reconnected because no messages came, and nothing was delivered since.
    has_reconnected: Arc<AtomicBool>,
    /// Whether RabbitMQ has refused one prefetch count for all queues, so that later connections do not ask for it.
    is_sharing_refused: bool,
}

struct Running {
    sessions: Arc<Sessions>,
    /// Tells the delivery loop to stop consuming. The sessions stay open for the acknowledgements of running tasks.
    quiet: watch::Sender<bool>,
    delivery_loop: Option<JoinHandle<Dispatch>>,
}

#[async_trait]
impl Step for ConsumeTasks {
    fn label(&self) -> &'static str {
        "Tasks"
    }

    fn requires(&self) -> &'static [&'static str] {
        &["Mingle", "Control"]
    }

    async fn start(&mut self, consumer: &Arc<Consumer>) -> Result<(), Error> {
        let connection = consumer.broker.current()?;
        // Remote control's changes are followed before the list of queues is read, so that none is missed.
        let changes = consumer.queues.receive_changes();
        let prefetch = Some(celery_count(consumer))
            .filter(|count| *count > 0)
            .map_or(Prefetch::Unlimited, Prefetch::Session);
        let (session, inbox) = connection.open_session(prefetch).await?;
        let rules = rules(consumer, &*connection, &*session);
        // A broker that is polled may let other messages pass a long run of countdowns.
        if rules.is_adaptive
            && let Some(polling) = session.polling()
        {
            polling.pass_countdowns();
        }
        // Only the first start checks that workers agree on the limit store, and that priorities have an order.
        if self.dispatch.is_none() {
            ensure_one_store(consumer, &*connection).await?;
            explain_order(consumer);
        }
        if consumer.app.policy.is_adaptive && !rules.is_adaptive {
            tracing::info!("The prefetch count does not adapt: this server is not RabbitMQ");
        }
        if consumer.settings.disable_prefetch && !rules.is_disabled {
            let name = consumer.broker.transport.name();
            tracing::warn!("worker_disable_prefetch is ignored: the {name} transport does not support it");
        }
        let (sessions, (quiet, is_quiet)) = (Arc::<Sessions>::default(), watch::channel(false));
        let sharing = connection
            .amqp()
            .filter(|_| !self.is_sharing_refused)
            .map_or(SharedPrefetch::No, |amqp| amqp.shares_prefetch());
        let mut delivery_loop = DeliveryLoop {
            consumer: consumer.clone(),
            dispatcher: Dispatcher::new(consumer, self.dispatch.take(), rules),
            subscriber: Subscriber { connection, consumer: consumer.clone() },
            types: QueueTypes::new(&rules, sharing),
            watchdog: Watchdog::new(consumer.lifecycle.clone(), self.has_reconnected.clone()),
            reporter: consumer.broker.reporter(),
            sessions: sessions.clone(),
            acks: SessionAcks::new(&*session, prefetch),
            session,
            admission: Admission::new(consumer),
            suspects: consumer.recovery.as_ref().map(|log| Suspects::new(consumer, log)),
            open: Default::default(),
        };
        if let Err(error) = delivery_loop.subscribe(&rules).await {
            self.dispatch = Some(delivery_loop.dispatcher.end());
            if sharing != SharedPrefetch::No && refuses_sharing(&error) {
                tracing::warn!("The broker refuses a global prefetch count: each queue gets its own");
                self.is_sharing_refused = true;
            }
            return Err(error);
        }
        let delivery_loop = Some(tokio::spawn(delivery_loop.run(inbox, changes, is_quiet)));
        self.running = Some(Running { sessions, quiet, delivery_loop });
        Ok(())
    }

    async fn quiet(&mut self) {
        if let Some(running) = &mut self.running {
            running.quiet.send_replace(true);
            if let Some(delivery_loop) = running.delivery_loop.take() {
                self.dispatch = delivery_loop.await.ok();
            }
        }
    }

    async fn stop(&mut self) {
        self.quiet().await;
        if let Some(running) = self.running.take() {
            running.sessions.end().await;
        }
    }
}
