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
use super::prefetch::Inputs;
use super::receive::Receiver;
use super::sessions::Sessions;
use super::submit::{LimitedRequests, Submitter};
use super::subscribe::Subscriber;
use super::watchdog::Watchdog;
use super::window::{Waiting, Window};
use crate::acks::{Limit, SessionAcks};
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
        let usual = Inputs::usual(consumer).plan();
        let (session, inbox) = connection.open_session(usual.prefetch).await?;
        let mut window = Window::new(consumer, self.orphans.clone(), &*session);
        if consumer.settings.disable_prefetch && !window.is_disabled() {
            let name = consumer.broker.transport.name();
            tracing::warn!("worker_disable_prefetch is ignored: the {name} transport does not support it");
        }
        let sessions = Arc::<Sessions>::default();
        let slots = window.counts_running().then(|| self.orphans.freed.clone());
        let acks = SessionAcks::new(Limit::Count(usual.prefetch, usual.window), slots);
        acks.set_limit(window.update(&sessions, Waiting::default(), 0, false).0);
        acks.begin(&*session).await?;
        let subscriber = Subscriber {
            connection,
            queues: consumer.queues.clone(),
            settings: consumer.settings.clone(),
            delayed: DelayedBindings::new(consumer),
        };
        for queue in &queues {
            subscriber.subscribe_or_forget(&*session, queue).await?;
        }
        if window.may_be_paced() && (consumer.pool.prefetches_by_time || window.may_pause()) {
            window.set_round_trip(subscriber.round_trip().await);
        }

        let (quiet, is_quiet) = watch::channel(false);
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
                turn: Default::default(),
            },
            watchdog: Watchdog::new(consumer.lifecycle.clone(), self.has_reconnected.clone()),
            consumer: consumer.clone(),
            reporter: consumer.broker.reporter(),
        };
        let delivery_loop = DeliveryLoop::new(parts, sessions.clone(), session, acks, window);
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
