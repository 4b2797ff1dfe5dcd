//! Keeps the claim of a session on its deliveries.
//!
//! RabbitMQ takes them back only with the connection, after two intervals without a heartbeat. A running client gives
//! the connection up by then, so only a process that was frozen has to ask.

use std::sync::Weak;
use std::time::Duration;

use celeriac_broker::Claim;
use tokio::time::{Instant, sleep};

use crate::link::Link;

/// Without heartbeats, the broker may still have closed the connection for another reason.
const WITHOUT_HEARTBEATS: Duration = Duration::from_secs(90);

/// The last heartbeat may be half an interval old when the process freezes.
pub(super) fn term(link: &Link) -> Duration {
    link.terms().heartbeat.map_or(WITHOUT_HEARTBEATS, |interval| interval * 3 / 2)
}

/// Extends the claim until it is dropped or the connection ends.
pub(super) async fn keep(claim: Weak<Claim>, link: Link) {
    let extending = async {
        while let Some(claim) = claim.upgrade() {
            let now = Instant::now();
            if !claim.holds() {
                link.round_trip().await;
            }
            if link.ensure_open().is_err() {
                return;
            }
            claim.extend(now + term(&link));
            drop(claim);
            sleep(term(&link) / 6).await;
        }
    };
    tokio::select! {
        biased;
        _ = link.ended() => {}
        () = extending => {}
    }
}
