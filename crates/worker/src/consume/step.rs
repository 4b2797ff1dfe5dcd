//! The step that consumes the task queues (`celery/worker/consumer/tasks.py`).

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use async_trait::async_trait;
use celeriac_broker::{Error, Session};
use futures_util::future::join_all;
use tokio::sync::watch;
use tokio::task::JoinHandle;

use super::delayed_delivery::DelayedBindings;
use super::delivery_loop::{DeliveryLoop, Parts};
use super::gate::Gate;
use super::orphans::OrphanedTasks;
use super::prefetch::{self, Inputs};
use super::receive::Receiver;
use super::sessions::Sessions;
use super::submit::{LimitedRequests, Submitter};
use super::subscribe::Subscriber;
use super::watchdog::Watchdog;
use crate::acks::SessionAcks;
use crate::base::lock::lock;
use crate::worker::consumer::Consumer;
use crate::worker::step::Step;

/// Declares the task queues, and runs the delivery loop. Its fields outlive connections.
#[derive(Default)]
pub(crate) struct ConsumeTasks {
    running: Option<Running>,
    limited: LimitedRequests,
    orphans: Arc<OrphanedTasks>,
    /// Whether the watchdog has reconnected, and nothing was delivered since.
    has_reconnected: Arc<AtomicBool>,
}

struct Running {
    sessions: Arc<Sessions>,
    quiet: watch::Sender<bool>,
    delivery_loop: Option<JoinHandle<()>>,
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
        // Before the queues are read, so that no change is missed.
        let changes = consumer.queues.receive_changes();
        let queues = consumer.queues.all();
        let transport = &consumer.broker.transport;
        let capabilities = transport.capabilities();
        let is_prefetch_disabled = prefetch::is_disabled(&consumer.settings, capabilities);
        if consumer.settings.disable_prefetch && !is_prefetch_disabled {
            let name = transport.name();
            tracing::warn!("worker_disable_prefetch is ignored: the {name} transport does not support it");
        }
        let inputs = Inputs::new(&consumer.settings, capabilities, consumer.pool.max_concurrency());
        let fixed = consumer.queues.fixed_prefetch();
        let plan = Inputs { fixed, orphaned: self.orphans.count(), ..inputs }.plan();
        let (session, inbox) = connection.open_session(plan.prefetch).await?;
        let acks = match is_prefetch_disabled {
            true => SessionAcks::keeping_slots(self.orphans.freed.clone()),
            false => SessionAcks::new(plan.window.into()),
        };
        let subscriber = Subscriber {
            connection,
            queues: consumer.queues.clone(),
            settings: consumer.settings.clone(),
            delayed: DelayedBindings::new(consumer),
        };
        for queue in &queues {
            subscriber.subscribe_or_forget(&*session, queue).await?;
        }

        let (quiet, is_quiet) = watch::channel(false);
        let sessions = Arc::<Sessions>::default();
        sessions.add(session.clone(), acks.clone(), consumer.broker.reporter());
        let parts = Parts {
            subscriber,
            receiver: Receiver::new(consumer),
            submitter: Submitter {
                executor: consumer.pool.executor.clone(),
                gate: consumer.recovery.as_ref().map(|log| Gate::new(consumer, log)),
                tasks: consumer.tasks.clone(),
                limited: self.limited.clone(),
                disable_rate_limits: consumer.settings.disable_rate_limits,
            },
            watchdog: Watchdog::new(consumer.lifecycle.clone(), self.has_reconnected.clone()),
            orphans: self.orphans.clone(),
            requests: consumer.requests.clone(),
            pool: consumer.pool.clone(),
            capabilities,
            reporter: consumer.broker.reporter(),
        };
        let delivery_loop = DeliveryLoop::new(parts, sessions.clone(), session, acks, plan);
        let delivery_loop = Some(tokio::spawn(delivery_loop.run(inbox, changes, is_quiet)));
        self.running = Some(Running { sessions, quiet, delivery_loop });
        Ok(())
    }

    async fn quiet(&mut self) {
        if let Some(running) = &mut self.running {
            running.quiet.send_replace(true);
            if let Some(delivery_loop) = running.delivery_loop.take() {
                let _ = delivery_loop.await;
            }
        }
    }

    async fn stop(&mut self) {
        self.quiet().await;
        if let Some(running) = self.running.take() {
            let ended = running.sessions.end().await;
            lock(&self.limited).clear();
            let close = |(session, acks): (Arc<dyn Session>, _)| {
                self.orphans.add(acks);
                async move { session.close().await }
            };
            join_all(ended.into_iter().map(close)).await;
        }
    }
}
