//! Notices when the broker does not confirm messages, and gives them up at their deadline.

use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};

use super::publisher::Publisher;
use crate::link::{GRACE, Link, PATIENCE};

/// How long the log waits to learn whether the broker reads the connection.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
/// How often late messages are checked.
const INTERVAL: Duration = Duration::from_secs(1);

/// Watches the messages of a publisher, and ends with it. All publishers of a connection share `is_stalled`, so that
/// each change is logged once.
pub(super) async fn run(publisher: Weak<Publisher>, link: Link, is_stalled: Arc<AtomicBool>) {
    while let Some((last, order)) = publisher.upgrade().map(|open| (open.last_number(), open.order.clone())) {
        let waits = || publisher.upgrade().is_some_and(|open| open.waits_through(last));
        sleep(GRACE).await;
        if !waits() {
            continue;
        }
        // Further messages wait outside the socket, where their callers can still withdraw them. Old heartbeats would
        // arrive after the stall otherwise.
        let mut reading = pin!(async {
            let _order = order.lock().await;
            link.round_trip().await;
        });
        let responds = timeout(ANSWER_TIMEOUT, &mut reading).await.is_ok();
        if waits() && !link.is_blocked() && !is_stalled.swap(true, Relaxed) {
            log_stall(responds);
        }
        if !responds {
            reading.await;
        }
        let deadline = Instant::now() + PATIENCE;
        while waits() && Instant::now() < deadline {
            sleep(INTERVAL).await;
        }
        let was_stalled = is_stalled.swap(false, Relaxed);
        match publisher.upgrade() {
            Some(publisher) if waits() => publisher.give_up_through(last),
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
