//! Sends the heartbeats of an owner, and detects owners whose heartbeats have stopped. This task does nothing else,
//! so that nothing delays a heartbeat.
//!
//! Hosted servers bill by command, so an idle owner skips every second heartbeat. It skips none while it is busy, because
//! tasks would then run twice after a shorter stall, or while another owner is late, whose messages would return later.

use std::collections::HashMap;
use std::sync::Weak;
use std::time::Duration;

use celeriac_broker::Error;
use redis::Value;
use tokio::sync::mpsc;
use tokio::time::{Instant, MissedTickBehavior, interval, timeout};

use crate::connection_state::ConnectionState;
use crate::error::is_temporary;

/// Time between two heartbeats. With the 6 s of `common.lua`, the messages of a dead owner are requeued within 9 s.
const INTERVAL: Duration = Duration::from_millis(1500);

/// Owners whose heartbeats have stopped, each with the time of the last one, as Redis wrote it.
pub(super) type SilentOwners = HashMap<String, String>;

/// Sends a heartbeat. Returns whether any owner is late, and the others that have sent none for 6 s.
///
/// # Errors
/// [`Error::Lost`] also when others have reaped this owner; only the first heartbeat registers one.
pub(super) async fn send(
    connection: &ConnectionState,
    is_first: bool,
) -> Result<(bool, SilentOwners), Error> {
    let client = &connection.client;
    let call =
        client.call(&client.scripts.heartbeat, |call| call.arg(&connection.owner).arg(u8::from(is_first)));
    let answer = call.await?;
    if answer == Value::Nil {
        return Err(connection.reaped());
    }
    let (is_any_late, silent): (bool, Vec<(String, String)>) =
        redis::from_redis_value(answer).unwrap_or_default();
    Ok((is_any_late, silent.into_iter().collect()))
}

/// Runs for as long as the connection exists. An owner that is silent at two heartbeats in a row, with the same last
/// one, is reported as dead. The second look tells it from a pause of Redis or of this machine.
pub(super) async fn run(connection: Weak<ConnectionState>, dead: mpsc::Sender<SilentOwners>) {
    let mut ticks = interval(INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    ticks.tick().await;
    let (mut suspects, mut skips_until) = (SilentOwners::new(), Instant::now());
    loop {
        ticks.tick().await;
        let Some(connection) = connection.upgrade() else { return };
        let now = Instant::now();
        if now < skips_until && !connection.sessions.is_any_busy() {
            continue;
        }
        // Behind a large message an answer may be late. Redis gets the next heartbeat all the same.
        let Ok(answer) = timeout(INTERVAL, send(&connection, false)).await else { continue };
        match answer {
            Ok((is_any_late, silent)) => {
                if !is_any_late {
                    // By the clock, so that the first heartbeat after a stall is never skipped.
                    skips_until = now + INTERVAL * 4 / 3;
                }
                let still_silent: SilentOwners = silent
                    .iter()
                    .filter(|(owner, last_seen)| suspects.get(*owner) == Some(last_seen))
                    .map(|(owner, last_seen)| (owner.clone(), last_seen.clone()))
                    .collect();
                if !still_silent.is_empty() {
                    // A busy reaper gets them with the next heartbeat.
                    let _ = dead.try_send(still_silent);
                }
                suspects = silent;
            }
            Err(error) if is_temporary(&error) => {
                tracing::warn!("Cannot send a heartbeat to Redis, trying again: {error}");
            }
            Err(error) => return connection.lose(error),
        }
    }
}
