//! Sends the heartbeats of an owner, and detects owners whose heartbeats have stopped. This task does nothing else,
//! so that nothing delays a heartbeat.
//!
//! Hosted servers bill by command, so an idle owner skips every second heartbeat. It skips none while it is busy, because
//! its claim would then end after a shorter stall, or while another owner is late, whose messages would return later.

use std::collections::HashMap;
use std::sync::Weak;
use std::time::Duration;

use celeriac_broker::Error;
use redis::Value;
use tokio::sync::mpsc;
use tokio::time::{Instant, MissedTickBehavior, interval, timeout};

use crate::connection_state::{CLAIM, ConnectionState};
use crate::error::is_temporary;
use crate::owner_name::allowed_silence;

/// Time between two heartbeats. With the 6 s of `common.lua`, a silent owner is found within 9 s.
const INTERVAL: Duration = Duration::from_millis(1500);
/// After a long outage of Redis, every worker has been silent for too long. Each gets this time to come back.
const COMEBACK: Duration = Duration::from_secs(15);

/// Owners whose heartbeats have stopped, each with the time of the last one, as Redis wrote it.
pub(super) type SilentOwners = HashMap<String, String>;

/// An owner, the time of its last heartbeat, and the milliseconds since then.
type Silence = (String, String, u64);

/// Since when this connection sees each owner with its last heartbeat.
#[derive(Default)]
struct Suspects(HashMap<(String, String), Instant>);

impl Suspects {
    /// Returns the dead ones. A second look tells them from a pause of Redis or of this machine.
    fn update(&mut self, silent: Vec<Silence>, now: Instant) -> SilentOwners {
        let (known, mut dead) = (std::mem::take(&mut self.0), SilentOwners::new());
        for (owner, last_seen, millis) in silent {
            let (allowed, suspect) = (allowed_silence(&owner), (owner, last_seen));
            let since = known.get(&suspect).copied();
            let is_watched = since.is_some_and(|since| now - since >= COMEBACK.min(allowed / 4));
            if is_watched && Duration::from_millis(millis) >= allowed {
                dead.extend([suspect.clone()]);
            }
            self.0.insert(suspect, since.unwrap_or(now));
        }
        dead
    }
}

/// Sends a heartbeat. Returns whether any owner is late, and the others that have sent none for 6 s.
///
/// # Errors
/// [`Error::Lost`] also when others have reaped this owner; only the first heartbeat registers one.
pub(super) async fn send(
    connection: &ConnectionState,
    is_first: bool,
) -> Result<(bool, Vec<Silence>), Error> {
    let (client, asked) = (&connection.client, Instant::now());
    let call =
        client.call(&client.scripts.heartbeat, |call| call.arg(&connection.owner).arg(u8::from(is_first)));
    let answer = call.await?;
    if answer == Value::Nil {
        return Err(connection.reaped());
    }
    connection.confirm_claim(asked);
    Ok(redis::from_redis_value(answer).unwrap_or_default())
}

/// Runs for as long as the connection exists, and reports dead owners.
pub(super) async fn run(connection: Weak<ConnectionState>, dead: mpsc::Sender<SilentOwners>) {
    let mut ticks = interval(INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    ticks.tick().await;
    let (mut suspects, mut skips_until) = (Suspects::default(), Instant::now());
    loop {
        ticks.tick().await;
        let Some(connection) = connection.upgrade() else { return };
        let now = Instant::now();
        if now < skips_until && !connection.sessions.is_any_busy() {
            continue;
        }
        // Behind a large message an answer may be late. Redis gets the next heartbeat all the same, and the late answer
        // still confirms the claim.
        let sender = connection.clone();
        let sending = tokio::spawn(async move { timeout(CLAIM, send(&sender, false)).await });
        let Ok(Ok(Ok(answer))) = timeout(INTERVAL, sending).await else { continue };
        match answer {
            Ok((is_any_late, silent)) => {
                if !is_any_late {
                    // By the clock, so that the first heartbeat after a stall is never skipped.
                    skips_until = now + INTERVAL * 4 / 3;
                }
                let still_silent = suspects.update(silent, now);
                if !still_silent.is_empty() {
                    // A busy reaper gets them with the next heartbeat.
                    let _ = dead.try_send(still_silent);
                }
            }
            Err(error) if is_temporary(&error) => {
                tracing::warn!("Cannot send a heartbeat to Redis, trying again: {error}");
            }
            Err(error) => return connection.lose(error),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The seconds from the first look, at a silence of so many seconds, until the owner counts as dead.
    fn seconds_to_death(owner: &str, silence: u64) -> Option<u64> {
        let (mut suspects, start) = (Suspects::default(), Instant::now());
        (0..100).find(|seconds| {
            let silent = vec![(owner.to_owned(), "1".to_owned(), 1000 * (silence + seconds))];
            !suspects.update(silent, start + Duration::from_secs(*seconds)).is_empty()
        })
    }

    #[test]
    fn a_worker_elsewhere_keeps_its_messages_for_its_whole_time_and_after_an_outage() {
        assert_eq!(seconds_to_death("celeriac-place-process-0-60", 6), Some(54));
        assert_eq!(seconds_to_death("celeriac-place-process-0-60", 3600), Some(15));
        assert_eq!(seconds_to_death("celeriac-client", 6), Some(1));
    }
}
