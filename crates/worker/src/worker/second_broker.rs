//! Runs the steps that use the broker of `celeriac_control_url`. They restart by themselves, so that an outage of
//! that broker neither stops tasks nor returns them to their queues.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use celeriac_broker::Error;
use tokio::sync::{Mutex, oneshot};
use tokio::task::JoinHandle;

use super::blueprint::Blueprint;
use super::connect::Connect;
use crate::base::reconnect::{self, Reconnect};
use crate::shared::{Consumer, Step};

/// The labels of the steps (Celery's bootsteps) that use the second broker.
const STEPS: &[&str] = &["Events", "EarlierRevokes", "Mingle", "Control", "KeptRevokes", "Gossip", "Heart"];
/// How long tasks wait for the first attempt to start these steps, in which mingle fetches the revoked ids.
const START_TIMEOUT: Duration = Duration::from_secs(20);

/// Gives the steps of the second broker a connection and a blueprint of their own.
pub(super) fn separate(blueprint: &mut Blueprint) {
    blueprint.group(STEPS, Box::new(Connect::for_control()), |steps| {
        Box::new(SecondBroker { steps: Arc::new(Mutex::new(steps)), has_started: false, running: None })
    });
}

struct SecondBroker {
    steps: Arc<Mutex<Blueprint>>,
    has_started: bool,
    /// The task ends when the sender is dropped.
    running: Option<(oneshot::Sender<()>, JoinHandle<()>)>,
}

#[async_trait]
impl Step for SecondBroker {
    fn label(&self) -> &'static str {
        "SecondBroker"
    }

    async fn start(&mut self, consumer: &Arc<Consumer>) -> Result<(), Error> {
        let (stop, stopped) = oneshot::channel();
        let (report, first_attempt) = oneshot::channel();
        let (mut steps, supervised) = (self.steps.clone().lock_owned().await, consumer.clone());
        let running = tokio::spawn(async move {
            keep_running(&supervised, &mut steps, report, stopped).await;
            steps.stop().await;
        });
        self.running = Some((stop, running));
        // Only at the worker's first start does a permanent error end it, since that shows a mistake in its settings.
        let is_new = !std::mem::replace(&mut self.has_started, true);
        let may_retry =
            |error: &Error| error.is_recoverable() && consumer.settings.connection_retry_on_startup;
        match tokio::time::timeout(START_TIMEOUT, first_attempt).await {
            Ok(Ok(Err(error))) if is_new && !may_retry(&error) => return Err(error),
            Ok(Ok(Ok(()))) => {}
            _ => tracing::warn!(
                "control: Starting tasks without the second broker, and without other workers' revoked tasks"
            ),
        }
        Ok(())
    }

    async fn stop(&mut self) {
        if let Some((stop, running)) = self.running.take() {
            drop(stop);
            let _ = running.await;
        }
    }
}

/// Starts the steps, and again after each loss, until `stopped`. Reports the outcome of the first attempt.
async fn keep_running(
    consumer: &Arc<Consumer>,
    steps: &mut Blueprint,
    report: oneshot::Sender<Result<(), Error>>,
    mut stopped: oneshot::Receiver<()>,
) {
    let mut report = Some(report);
    loop {
        let running = async {
            start(consumer, steps, report.take()).await;
            consumer.control_broker().lost().await
        };
        let error = tokio::select! {
            biased;
            _ = &mut stopped => return,
            error = running => error,
        };
        tracing::warn!("control: Connection to the second broker lost. Tasks keep running. ({error})");
        steps.stop().await;
    }
}

/// Tries to start the steps until that succeeds. `report` is `None` after a loss.
async fn start(
    consumer: &Arc<Consumer>,
    steps: &mut Blueprint,
    mut report: Option<oneshot::Sender<Result<(), Error>>>,
) {
    let broker = consumer.control_broker();
    let mut reconnect = Reconnect::new(broker.transport.clone());
    // This flag tells mingle whether the broker itself was down. `reconnect.wait` returns its value.
    broker.set_broker_was_down(false);
    if report.is_none() {
        reconnect::spread().await; // a random wait, so that not all workers log in at once
    }
    loop {
        // The worker's lifecycle state describes only the broker of the tasks, so these steps do not change it.
        let started = steps.start(consumer, |_state| ()).await;
        if let Some(report) = report.take() {
            let _ = report.send(started.clone()); // nobody waits after the timeout
        }
        let Err(error) = started else { return };
        let pause = reconnect.pause();
        tracing::error!("control: {error}. Trying again in {:.2} seconds...", pause.as_secs_f64());
        broker.set_broker_was_down(reconnect.wait(pause).await);
    }
}
