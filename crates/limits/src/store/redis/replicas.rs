//! Waits until the replicas of Redis have a change, because any of them may be the next master.
//!
//! In a planned failover, the old master takes writes for some seconds more, and then forgets them. All it shows of that is a
//! missing replica. So a replica that has confirmed changes stays expected until such a failover would be over.

use std::time::Duration;

use celeriac_redis_client::{Connection, is_lost};
use redis::{ErrorKind, RedisError, RedisResult, cmd};
use tokio::time::Instant;

/// How long replicas have for a change, in milliseconds.
const CONFIRMATION: u64 = 1_000;
/// For how long a missing replica makes changes fail: with Sentinel, and without. The second time is shorter, because
/// other kinds of failover stop the writes to the old master first.
pub(super) const FAILOVER: Duration = Duration::from_secs(15);
const ABSENCE: Duration = Duration::from_secs(2);
/// After a missing replica is given up, none is added for this long. One that lags would otherwise fail changes again.
const COOLDOWN: Duration = Duration::from_secs(60);
/// How often replicas that `INFO` does not list are counted, and how many milliseconds they have to show up.
const PROBE_INTERVAL: Duration = Duration::from_secs(60);
const PROBE_TIMEOUT: u64 = 100;

#[derive(Default)]
pub(super) struct Replicas {
    /// The server's replication id, which changes when a replica becomes the master.
    master: String,
    expected: usize,
    missed_since: Option<Instant>,
    given_up: Option<Instant>,
    probed: Option<Instant>,
    /// The master's replication offset at the last count.
    offset: u64,
    /// The server or the user lacks `WAIT`.
    is_refused: bool,
}

impl Replicas {
    /// Whether changes wait for any replica.
    pub(super) fn are_expected(&self) -> bool {
        self.expected > 0 && !self.is_refused
    }

    /// Expects each replica that keeps up: it is online, lags by at most 2 s, and has all changes up to the last count. Only
    /// [`wait`](Self::wait) lowers that number.
    ///
    /// Some hosted servers do not list their replicas. `WAIT` still answers how many have confirmed, whatever number it asks for.
    pub(super) async fn count(&mut self, connection: &mut Connection) -> RedisResult<()> {
        let info = match cmd("INFO").arg("replication").query_async::<String>(&mut **connection).await {
            Err(error) if is_lost(&error) => return Err(error),
            info => info.unwrap_or_default(),
        };
        let master = info.lines().find(|line| line.starts_with("master_replid:")).unwrap_or_default();
        if master != self.master {
            *self = Replicas { master: master.to_owned(), ..Replicas::default() };
        }
        let before = std::mem::replace(&mut self.offset, number(&info, "master_repl_offset:").unwrap_or(0));
        let keeps_up = |line: &&str| {
            line.contains(",state=online,")
                && number(line, "lag=") <= Some(2)
                && number(line, "offset=") >= Some(before)
        };
        if self.given_up.is_some_and(|at| at.elapsed() <= COOLDOWN) {
            return Ok(());
        }
        self.expected = self.expected.max(info.lines().filter(keeps_up).count());
        if (listed(&info) == 0 || are_hidden(&info))
            && self.probed.is_none_or(|at| at.elapsed() > PROBE_INTERVAL)
        {
            // Hidden replicas are counted by waiting for more than can exist. A server that reports no replicas is
            // mostly right, so it is asked to wait for 0, which returns the count at once.
            let wanted = if are_hidden(&info) { u8::MAX } else { 0 };
            match cmd("WAIT").arg(wanted).arg(PROBE_TIMEOUT).query_async(&mut **connection).await {
                Err(error) if is_lost(&error) => return Err(error),
                count => self.expected = self.expected.max(count.unwrap_or(0)),
            }
            self.probed = Some(Instant::now());
        }
        Ok(())
    }

    /// Fails unless the expected replicas have all writes of this connection. It gives up one that stays missing.
    pub(super) async fn wait(&mut self, connection: &mut Connection, has_sentinels: bool) -> RedisResult<()> {
        if !self.are_expected() {
            return Ok(());
        }
        let count: usize =
            match cmd("WAIT").arg(self.expected).arg(CONFIRMATION).query_async(&mut **connection).await {
                Err(error) if lacks_command(&error) => {
                    self.is_refused = true;
                    return Ok(());
                }
                count => count?,
            };
        let missed = if has_sentinels { FAILOVER } else { ABSENCE };
        if count < self.expected && self.missed_since.get_or_insert_with(Instant::now).elapsed() < missed {
            let counts = format!("{count} of {} have confirmed a change", self.expected);
            return Err((ErrorKind::Client, "a replica is missing, and may be the new master", counts).into());
        }
        if count < self.expected {
            self.given_up = Some(Instant::now());
        }
        (self.expected, self.missed_since) = (count, None);
        Ok(())
    }
}

/// Whether the answer to `INFO` lacks the number of replicas, or the state of one.
pub(super) fn are_hidden(info: &str) -> bool {
    number(info, "connected_slaves:").is_none_or(|count| count > listed(info))
}

/// The number of replicas for which `INFO` has a line.
fn listed(info: &str) -> u64 {
    info.lines().filter(|line| line.contains(",state=") && line.contains(",offset=")).count() as u64
}

fn number(text: &str, name: &str) -> Option<u64> {
    text.split([',', '\r', '\n']).find_map(|one| one.strip_prefix(name)?.parse().ok())
}

/// Whether the user may not run a command, or the server does not have it.
pub(super) fn lacks_command(error: &RedisError) -> bool {
    let text = error.to_string().to_lowercase();
    error.code() == Some("NOPERM")
        || ["unknown command", "supported", "not allowed"].iter().any(|words| text.contains(words))
}
