//! Keeps extending the *claim* of a session: the time up to which the broker surely gives its deliveries to nobody
//! else.
//!
//! RabbitMQ takes deliveries back only with the connection, after two intervals without a heartbeat. A running client
//! notices that loss itself. So only a process that was frozen, and whose claim has run out, needs a round trip to
//! check.

use std::sync::Weak;
use std::time::Duration;

use celeriac_broker::Claim;
use tokio::time::{Instant, sleep};

use crate::link::Link;

/// The term without heartbeats. The broker may still have closed the connection for another reason.
const WITHOUT_HEARTBEATS: Duration = Duration::from_secs(90);

/// How far ahead a claim reaches: two heartbeat intervals, less the half by which the last heartbeat may be old.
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
