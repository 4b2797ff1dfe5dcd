//! The way from one process to the broker. A request and its answer each take time, and a fault may lose either.
//!
//! In a fleet, a meter counts what passes, and says how long it takes.

use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use celeriac_broker::Connection;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until};

use super::broker::Broker;
use super::journal::{Event, note};
use super::meter::{Meter, Request};

/// The silence after which the broker closes a connection.
const TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug, Clone)]
pub struct Link {
    pub process: usize,
    pub broker: Arc<Broker>,
    latency: Duration,
    stalls: watch::Sender<u32>,
    is_dead: watch::Sender<bool>,
    pub connections: Arc<Mutex<Vec<Weak<dyn Connection>>>>,
    pub meter: Option<Arc<Meter>>,
}

impl Link {
    pub fn new(process: usize, broker: Arc<Broker>, latency: Duration) -> Self {
        let (stalls, is_dead) = (watch::Sender::new(0), watch::Sender::new(false));
        Link { process, broker, latency, stalls, is_dead, connections: Arc::default(), meter: None }
    }

    pub fn metered(process: usize, broker: Arc<Broker>, meter: Arc<Meter>) -> Self {
        Link { meter: Some(meter), ..Link::new(process, broker, Duration::ZERO) }
    }

    pub fn hostname(&self) -> String {
        format!("process{}@simulation", self.process)
    }

    /// Notes that the process is awake.
    pub fn wake(&self) {
        match &self.meter {
            Some(meter) if self.is_dead() => meter.explain_step(),
            Some(meter) => meter.wake(self.process),
            None => {}
        }
    }

    pub async fn cut(&self) {
        let connections = std::mem::take(&mut *self.connections.lock().unwrap());
        for connection in connections.iter().filter_map(Weak::upgrade) {
            connection.close().await;
        }
    }

    /// A broker that stalls itself times out nobody.
    pub async fn stall(&self, length: Duration, may_time_out: bool) {
        self.stalls.send_modify(|stalls| *stalls += 1);
        let end = sleep(length);
        if may_time_out && length > TIMEOUT {
            sleep(TIMEOUT).await;
            note(Event::TimedOut { process: self.process });
            self.cut().await;
        }
        end.await;
        self.stalls.send_modify(|stalls| *stalls -= 1);
        if !self.is_stalled() {
            note(Event::Resumed { process: self.process });
        }
    }

    pub async fn kill(&self) {
        self.is_dead.send_replace(true);
        self.cut().await;
    }

    pub fn is_dead(&self) -> bool {
        *self.is_dead.borrow()
    }

    pub async fn death(&self) {
        drop(self.is_dead.subscribe().wait_for(|is_dead| *is_dead).await);
    }

    pub fn is_stalled(&self) -> bool {
        *self.stalls.borrow() > 0
    }

    /// Counts a request, and returns when the broker will have served it.
    pub fn count(&self, request: Request<'_>) -> Option<Instant> {
        self.wake();
        self.meter.as_ref().filter(|_| !self.is_dead()).map(|meter| meter.request(request))
    }

    /// Waits until a counted request has reached the broker.
    pub async fn reach(&self, served: Option<Instant>) {
        match served {
            Some(served) => sleep_until(served).await,
            // What a dead worker has spawned would try again and again.
            None if self.meter.is_some() => std::future::pending().await,
            None => self.travel().await,
        }
        self.wake();
    }

    pub async fn travel(&self) {
        if self.meter.is_some() {
            return;
        }
        sleep(self.latency).await;
        if self.is_stalled() {
            drop(self.stalls.subscribe().wait_for(|stalls| *stalls == 0).await);
        }
    }
}
