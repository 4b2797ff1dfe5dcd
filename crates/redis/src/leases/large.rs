//! Fetches large leases over a socket of their own. The connection's socket also subscribes to channels, so Redis
//! would close it when the answer is too large.

use std::time::Duration;

use celeriac_broker::Error;
use redis::Cmd;

use crate::client::RedisClient;
use crate::reply::bytes;

/// The timeout doubles with each failure, this many times at most.
const MAX_DOUBLINGS: u32 = 6;
/// The slowest network that the first timeout allows for, in bytes per second.
const MIN_BYTES_PER_SECOND: f64 = 1e6;

/// Opens a socket for one message of `size` bytes, after so many failed attempts.
pub(crate) async fn open_socket(
    client: &RedisClient,
    size: i64,
    failures: u32,
) -> Result<RedisClient, Error> {
    client.with_new_socket(timeout(client.keys.options.socket_timeout, size, failures)).await
}

/// A failure may be that of a slow network, so the next attempt gets more time.
fn timeout(socket_timeout: Duration, size: i64, failures: u32) -> Duration {
    let transfer = Duration::from_secs_f64(size.max(0) as f64 / MIN_BYTES_PER_SECOND);
    socket_timeout.saturating_add(transfer).saturating_mul(1 << failures.min(MAX_DOUBLINGS))
}

/// The content of a lease; `None` when it does not exist.
pub(crate) async fn fetch(client: &RedisClient, tag: &str) -> Result<Option<Vec<u8>>, Error> {
    Ok(bytes(client.query(Cmd::new().arg("HGET").arg(client.keys.unacked()).arg(tag)).await?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_attempt_may_take_twice_as_long() {
        let seconds = |failures| timeout(Duration::from_secs(30), 50_000_000, failures).as_secs();
        assert_eq!([0, 1, 2, 3].map(seconds), [80, 160, 320, 640]);
        assert_eq!(seconds(1000), 64 * 80);
    }
}
