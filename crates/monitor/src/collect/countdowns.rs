//! Reads the tasks of each queue that wait for their ETA, on a broker that holds them instead of the workers. It does
//! so only while somebody has a page of the monitor open.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::time::{sleep, timeout};

use crate::answers::waiting::{LISTED, Scheduled};
use crate::monitor::Monitor;

const TIMEOUT: Duration = Duration::from_secs(10);
/// Counting many countdowns is slow, so the pause after a round is this many times as long as the round.
const REST: u32 = 20;
const LONGEST_REST: Duration = Duration::from_secs(300);

pub(super) async fn follow(monitor: Arc<Monitor>) {
    while monitor.client.holds_countdowns() {
        let (start, is_watched, mut all) = (Instant::now(), monitor.is_watched(), BTreeMap::new());
        let names: Vec<_> = monitor.live().queues.0.keys().filter(|_| is_watched).cloned().collect();
        for name in names {
            match timeout(TIMEOUT, Scheduled::read(&monitor.client, &name, LISTED)).await {
                Ok(Ok(scheduled)) => all.extend(scheduled.map(|scheduled| (name, scheduled))),
                Ok(Err(error)) => tracing::debug!("{name}: {error}"),
                Err(_) => break,
            }
        }
        monitor.live().scheduled = all;
        sleep((start.elapsed() * REST).min(LONGEST_REST)).await;
        monitor.pause(2, 20).await;
    }
}
