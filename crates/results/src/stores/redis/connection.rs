//! The connection that all commands share. Concurrent commands are sent together.

use std::borrow::Borrow;
use std::error::Error as StdError;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use celeriac_redis_client::{
    Attempt, Connection as Socket, Target, code, is_lost, is_misplaced, is_moving, remedy_for_cluster,
};
use redis::{Cmd, ErrorKind, RedisError, RedisResult, RetryMethod};
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::{Error, backoff};

/// The default of `socket_connect_timeout`.
pub(super) const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// The default of `socket_timeout`. Without an answer in this time, the connection counts as lost.
pub(super) const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);
/// For this time after a failed attempt to connect, all callers get its error instead of connecting one by one.
const FAILURE_VALIDITY: Duration = Duration::from_millis(200);

pub(super) struct Connection {
    target: Target,
    state: Mutex<State>,
    /// The attempt to connect, which continues even if its caller gives up. To avoid deadlocks, lock `state` first.
    attempt: Mutex<Attempt>,
    has_connected: AtomicBool,
    /// Held during a transaction: any `EXEC` on the connection ends its `WATCH`.
    pub(super) transaction: Mutex<()>,
}

enum State {
    Disconnected,
    /// The number identifies the connection, so that a caller with an old error does not discard a newer connection.
    Connected(Socket, u64),
    Failed(RedisError, Instant),
    Closed,
}

enum Failure {
    /// Connecting failed; another attempt may succeed.
    Connect(RedisError),
    Closed,
}

impl Connection {
    pub(super) fn new(target: Target) -> Self {
        Connection {
            target,
            state: Mutex::new(State::Disconnected),
            attempt: Mutex::default(),
            has_connected: AtomicBool::new(false),
            transaction: Mutex::new(()),
        }
    }

    pub(super) fn display_url(&self) -> &str {
        self.target.display_url()
    }

    pub(super) async fn run(&self, command: &Cmd) -> Result<redis::Value, Error> {
        self.query(command).await?.map_err(|error| self.unavailable(&error))
    }

    /// Sends a command, and retries while Redis is unavailable. The inner error is an answer of Redis that
    /// would be the same after a retry.
    pub(super) async fn query(&self, command: &Cmd) -> Result<RedisResult<redis::Value>, Error> {
        self.query_with(backoff::MAX_RETRIES, |_| command).await
    }

    /// Like [`query`](Self::query), but makes a new command for each attempt. The argument of `command` is
    /// whether Redis may have executed a previous one: the connection may have been lost before the answer
    /// arrived.
    pub(super) async fn query_with<C: Borrow<Cmd>>(
        &self,
        retries: u32,
        command: impl Fn(bool) -> C,
    ) -> Result<RedisResult<redis::Value>, Error> {
        self.exchange(retries, |mut socket, was_sent| {
            let command = command(was_sent);
            async move { socket.send_packed_command(command.borrow()).await?.extract_error() }
        })
        .await
    }

    /// Like [`query_with`](Self::query_with), for several commands that must use the same socket. An attempt is repeated up
    /// to `retries` times while Redis is unreachable or busy.
    pub(super) async fn exchange<T, F: Future<Output = RedisResult<T>>>(
        &self,
        retries: u32,
        attempt: impl Fn(Socket, bool) -> F,
    ) -> Result<RedisResult<T>, Error> {
        let (mut retry, mut was_sent) = (0, false);
        loop {
            let error = match self.connect().await {
                Ok((socket, number)) => {
                    let answer = attempt(socket, was_sent).await;
                    was_sent = true;
                    match answer {
                        Err(error) if is_lost(&error) || is_on_another_server(&error) => {
                            self.discard(number).await;
                            error
                        }
                        Err(error) if is_busy(&error) => error,
                        answer => return Ok(answer),
                    }
                }
                Err(Failure::Connect(error)) => error,
                Err(Failure::Closed) => return Err(self.closed()),
            };
            if retry >= retries || !may_recover(&error, self.has_connected.load(Ordering::Relaxed)) {
                return Err(self.unavailable(&error));
            }
            let delay = backoff::delay(retry);
            retry += 1;
            // Only a worker's writes have so few `retries`. They are not logged here, since the worker retries them.
            if retries > backoff::WORKER_RETRIES {
                let seconds = delay.as_secs_f64();
                tracing::warn!(
                    "Connection to Redis lost: retry ({retry}/{retries}) in {seconds:.2}s: {error}"
                );
            }
            tokio::time::sleep(delay).await;
        }
    }

    /// Sends a command now if there is a connection, and never later. `None` for any error.
    pub(super) async fn try_once(&self, command: &Cmd) -> Option<redis::Value> {
        let (mut socket, number) = match &*self.state.try_lock().ok()? {
            State::Connected(socket, number) => (socket.clone(), *number),
            _ => return None,
        };
        let answer = socket.send_packed_command(command).await.and_then(redis::Value::extract_error);
        if answer.as_ref().is_err_and(is_lost) {
            self.discard(number).await;
        }
        answer.ok()
    }

    /// Returns the connection and its number. Connects if necessary.
    async fn connect(&self) -> Result<(Socket, u64), Failure> {
        let mut state = self.state.lock().await;
        match &*state {
            State::Connected(connection, number) => return Ok((connection.clone(), *number)),
            State::Failed(error, since) if since.elapsed() < FAILURE_VALIDITY => {
                return Err(Failure::Connect(error.clone()));
            }
            State::Closed => return Err(Failure::Closed),
            State::Disconnected | State::Failed(..) => {}
        }
        static NUMBER: AtomicU64 = AtomicU64::new(0);
        let answer_timeout = self.target.sockets().timeout.or(Some(ANSWER_TIMEOUT));
        match self.attempt.lock().await.connect(&self.target, CONNECT_TIMEOUT, answer_timeout).await {
            Ok(connection) => {
                let number = NUMBER.fetch_add(1, Ordering::Relaxed);
                self.has_connected.store(true, Ordering::Relaxed);
                *state = State::Connected(connection.clone(), number);
                Ok((connection, number))
            }
            Err(error) => {
                *state = State::Failed(error.clone(), Instant::now());
                Err(Failure::Connect(error))
            }
        }
    }

    /// Forgets a connection, unless another caller has replaced it already.
    async fn discard(&self, number: u64) {
        let mut state = self.state.lock().await;
        if matches!(*state, State::Connected(_, current) if current == number) {
            *state = State::Disconnected;
        }
    }

    pub(super) async fn close(&self) {
        *self.state.lock().await = State::Closed;
        *self.attempt.lock().await = Attempt::default();
    }

    pub(super) fn unavailable(&self, error: &RedisError) -> Error {
        match remedy_for_cluster(error).filter(|_| !self.target.is_cluster()) {
            Some(remedy) => Error::unavailable(self.display_url(), remedy),
            None => Error::unavailable(self.display_url(), error),
        }
    }

    pub(super) fn closed(&self) -> Error {
        Error::closed(self.display_url())
    }
}

/// Whether another server may have the keys, so that the connection must be replaced. A server that still
/// loads its data will have them, and one that is giving them away says when it has.
fn is_on_another_server(error: &RedisError) -> bool {
    is_misplaced(error) && code(error) != Some("LOADING") && !is_moving(error)
}

/// Whether Redis refuses the command only for a while: it loads its data, fails over, moves the keys, runs a script, or is full.
fn is_busy(error: &RedisError) -> bool {
    matches!(error.retry_method(), RetryMethod::WaitAndRetry)
        || is_moving(error)
        || matches!(code(error), Some("OOM" | "MISCONF" | "NOREPLICAS" | "BUSY"))
}

/// Whether another attempt may succeed: the server is unavailable, is busy, or does not have the keys. A refused
/// password or certificate counts as a lasting error, unless this store has connected before.
pub(super) fn may_recover(error: &RedisError, has_connected: bool) -> bool {
    // A rejected certificate arrives as the I/O error `InvalidData`, which the crate `redis` wraps in an `Arc`.
    let source = error.source().and_then(|source| source.downcast_ref::<Arc<dyn StdError + Send + Sync>>());
    let io_error = source.and_then(|source| source.downcast_ref::<io::Error>());
    let is_refused = error.kind() == ErrorKind::AuthenticationFailed
        || io_error.is_some_and(|error| error.kind() == io::ErrorKind::InvalidData);
    let may_reconnect = if is_refused { has_connected } else { is_lost(error) };
    may_reconnect || is_busy(error) || is_misplaced(error)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn temporary_errors_are_recognized_also_when_a_script_reports_them() {
        let answer = |text: &str| {
            let value = redis::parse_redis_value(format!("-{text}\r\n").as_bytes()).unwrap();
            value.extract_error().unwrap_err()
        };
        // The format before Redis 7 has a prefix.
        let old = "ERR Error running script (call to f_4521de5f): @user_script:9: @user_script: 9: -";
        for before in ["", old] {
            for (is_temporary, text) in [
                (true, "OOM command not allowed when used memory > 'maxmemory'."),
                (true, "MISCONF Redis is configured to save RDB snapshots"),
                (true, "NOREPLICAS Not enough good replicas to write."),
                (false, "WRONGTYPE Operation against a key"),
            ] {
                let error = answer(&format!("{before}{text}"));
                assert_eq!(
                    (is_busy(&error), may_recover(&error, false)),
                    (is_temporary, is_temporary),
                    "{error}"
                );
            }
            let loading = answer(&format!("{before}LOADING Redis is loading the dataset in memory"));
            assert!(!is_on_another_server(&loading) && may_recover(&loading, false), "{loading}");
        }
    }
}
