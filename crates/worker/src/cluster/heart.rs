//! The step that sends heartbeats. `celeriac_cluster::heart` decides when and with which fields.

use std::fs;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use celeriac_broker::{Error, Published};
use celeriac_cluster::heart::{Beat, Input, Load};
use futures_util::{StreamExt, stream};
use tokio::task::JoinHandle;

use super::held;
use crate::request::Stage;
use crate::shared::{Consumer, Include, Step};

/// How long it may take to send the last message.
const STOP_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a heartbeat may wait for the broker. It is dropped after that.
const STALE: Duration = Duration::from_secs(15);
/// The shortest and the longest sleep in seconds. The shortest avoids a busy loop when only a rounding error remains.
const SHORTEST: f64 = 0.001;
const LONGEST: f64 = 60.0;

/// Sends `worker-online`, `worker-heartbeat` and `worker-offline`.
#[derive(Default)]
pub(crate) struct Heart {
    beating: Option<(Arc<Consumer>, JoinHandle<()>)>,
    /// Whether it was logged that no worker receives the heartbeats.
    is_unheard_logged: Arc<AtomicBool>,
}

#[async_trait]
impl Step for Heart {
    fn label(&self) -> &'static str {
        "Heart"
    }

    fn requires(&self) -> &'static [&'static str] {
        &["Events"]
    }

    fn include(&self, consumer: &Consumer) -> Include {
        Include::when(consumer.settings.heartbeat, "--without-heartbeat")
    }

    async fn start(&mut self, consumer: &Arc<Consumer>) -> Result<(), Error> {
        let (beating, is_logged) = (consumer.clone(), self.is_unheard_logged.clone());
        let beating = tokio::spawn(async move { run(&beating, &is_logged).await });
        self.beating = Some((consumer.clone(), beating));
        Ok(())
    }

    async fn stop(&mut self) {
        if let Some((consumer, beating)) = self.beating.take() {
            beating.abort();
            let _ = beating.await;
            if tokio::time::timeout(STOP_TIMEOUT, send(&consumer, Input::Stop)).await.is_err() {
                tracing::debug!("the others are not told that this worker goes");
            }
        }
    }
}

/// Sends heartbeats forever. None waits for the one before it, which the broker may never confirm. Heartbeats are
/// skipped while the broker answers nothing at all, or while their exchange is not declared yet.
async fn run(consumer: &Consumer, is_unheard_logged: &AtomicBool) {
    // `prepare` declares the exchange. Only one heartbeat at a time waits for that, and the others are skipped.
    let preparing = &tokio::sync::Mutex::new(());
    let may_send = || async move {
        let Ok(_preparing) = preparing.try_lock() else { return false };
        consumer.events().prepare().await
    };
    let beats = stream::unfold(Input::Start, async |input| {
        if input == Input::Tick {
            let due = consumer.cluster.heart().next_timeout().unwrap_or(f64::MAX);
            let wait = (due - consumer.steady()).clamp(SHORTEST, LONGEST);
            tokio::time::sleep(Duration::from_secs_f64(wait)).await;
        }
        Some(((input, beat(consumer, input).await), Input::Tick))
    });
    let send = |(input, beat)| async move {
        let Some(beat) = beat else { return };
        // `worker-online` is sent in any case.
        if !may_send().await && input != Input::Start {
            return;
        }
        if publish(consumer, beat).await == Some(Published::Returned) && input == Input::Tick {
            log_unheard(consumer, is_unheard_logged);
        }
    };
    beats.for_each_concurrent(None, send).await;
}

/// Publishes the heartbeat that is due, if any. Errors are only logged.
pub(crate) async fn send(consumer: &Consumer, input: Input) -> Option<Published> {
    publish(consumer, beat(consumer, input).await?).await
}

/// The heartbeat that is due, if any.
async fn beat(consumer: &Consumer, input: Input) -> Option<Beat> {
    let mut beat = consumer.cluster.heart().handle(input, load(consumer), consumer.steady())?;
    // Hides the node id, its address in gossip, from workers on another exchange, which cannot reach it.
    consumer.cluster.exchange.hide_node(&mut beat.fields);
    // The counts of held tasks are left out of the extra heartbeats that remote control asks for.
    if input != Input::Asked {
        held::add_to(&consumer.requests, &mut beat.fields);
    }
    if let Some(observer) = &consumer.observer {
        observer.heartbeat().await; // the program's hook before each heartbeat
    }
    Some(beat)
}

async fn publish(consumer: &Consumer, beat: Beat) -> Option<Published> {
    let publishing = consumer.events().publish_now(beat.kind.into(), beat.fields, /* mandatory */ true);
    let late = |_| Err(Error::Lost(format!("no confirmation within {STALE:?}")));
    let published = tokio::time::timeout(STALE, publishing).await.unwrap_or_else(late);
    published.inspect_err(|error| tracing::debug!("a heartbeat may not have arrived: {error}")).ok()
}

fn load(consumer: &Consumer) -> Load {
    Load {
        active: consumer.requests.count(Stage::Active) as u64,
        processed: consumer.counters.started.value(),
        loadavg: loadavg().unwrap_or_default(),
    }
}

/// The load of the system, if it can be read.
fn loadavg() -> Option<[f64; 3]> {
    let text = fs::read_to_string("/proc/loadavg").ok()?;
    let mut loads = text.split(' ').map_while(|load| load.parse().ok());
    Some([loads.next()?, loads.next()?, loads.next()?])
}

/// Logs once that no queue receives the heartbeats. A worker that receives all events also receives its own,
/// unless its binding was removed.
fn log_unheard(consumer: &Consumer, is_logged: &AtomicBool) {
    if consumer.cluster.receives_events() && !is_logged.swap(true, Ordering::Relaxed) {
        tracing::warn!("no queue receives this worker's heartbeats: nothing is bound to the event exchange");
    }
}
