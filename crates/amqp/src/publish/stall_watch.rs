//! Notices when the broker does not confirm messages, and gives them up at their deadline.
//!
//! Each round watches the messages that were published before it began:
//! 1. It waits [`GRACE`] for their confirms. Without them, the publisher is *stalled*.
//! 2. It holds further messages back until the broker answers a ping, and logs the stall.
//! 3. It waits [`REQUEST_TIMEOUT`] more, and then fails the messages that are still unconfirmed.

use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::sync::RwLock;
use tokio::time::{Instant, sleep, timeout};

use super::publisher::Publisher;
use crate::link::{GRACE, Link, REQUEST_TIMEOUT};

/// How long the log waits to learn whether the broker reads the connection.
const PING_TIMEOUT: Duration = Duration::from_secs(2);
/// How often late messages are checked.
const INTERVAL: Duration = Duration::from_secs(1);

/// What all publishers of a connection share.
#[derive(Default)]
pub(super) struct Stalls {
    /// Whether the log says that the broker confirms nothing.
    is_logged: AtomicBool,
    /// Each publisher that holds messages back has a read lock.
    waiting: RwLock<()>,
}

impl Stalls {
    pub(super) fn is_holding_back(&self) -> bool {
        self.waiting.try_write().is_err()
    }
}

/// Watches the messages of a publisher, which is one channel in confirm mode, and ends with it. Messages are sent under
/// the lock `order`. `changed` fires when a first one is unconfirmed, and when none is any more.
pub(super) async fn run(publisher: Weak<Publisher>, link: Link, stalls: Arc<Stalls>) {
    let Some((order, changed)) = publisher.upgrade().map(|open| (open.order.clone(), open.changed())) else {
        return;
    };
    while let Some(last) = publisher.upgrade().map(|open| open.last_number()) {
        let is_unconfirmed = || publisher.upgrade().is_some_and(|open| open.waits_through(last));
        if !is_unconfirmed() {
            changed.notified().await;
            continue;
        }
        let confirmed = async {
            while is_unconfirmed() {
                changed.notified().await;
            }
        };
        if timeout(GRACE, confirmed).await.is_ok() || !is_unconfirmed() {
            continue;
        }
        // Further messages wait outside the socket, where their callers can still withdraw them. Otherwise the worker's
        // outdated heartbeat events would all arrive after the stall.
        let mut ping = pin!(async {
            let _held = (stalls.waiting.read().await, order.lock().await);
            link.round_trip().await;
        });
        let responds = timeout(PING_TIMEOUT, &mut ping).await.is_ok();
        // Only one publisher logs a stall. A broker that blocks publishers has been logged already.
        if is_unconfirmed() && !link.is_blocked() && !stalls.is_logged.swap(true, Relaxed) {
            log_stall(responds);
        }
        if !responds {
            ping.await;
        }
        let deadline = Instant::now() + REQUEST_TIMEOUT;
        while is_unconfirmed() && Instant::now() < deadline {
            sleep(INTERVAL).await;
        }
        let was_stalled = stalls.is_logged.swap(false, Relaxed);
        match publisher.upgrade() {
            Some(publisher) if is_unconfirmed() => publisher.give_up_through(last),
            _ if was_stalled => tracing::info!("The broker accepts messages again"),
            _ => {}
        }
    }
}

fn log_stall(responds: bool) {
    if responds {
        tracing::warn!(
            "The broker responds, but has not confirmed a message for {GRACE:?}. Check that a majority of \
             the queue's nodes is running"
        );
    } else {
        tracing::warn!("The broker has not answered for {GRACE:?}");
    }
}
