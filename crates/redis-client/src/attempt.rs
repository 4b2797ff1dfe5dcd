//! An attempt to connect that goes on when its caller gives up.

use std::io;
use std::time::Duration;

use redis::{AsyncConnectionConfig, RedisResult};
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::connection::Connection;
use crate::failure::is_lost;
use crate::target::Target;

/// For how long a connection that nobody has waited for counts as one to the current master.
const FRESH: Duration = Duration::from_secs(5);

/// The attempt runs in a task of its own. Otherwise a caller whose timeout is shorter than a DNS lookup would never connect.
#[derive(Debug, Default)]
pub struct Attempt(JoinSet<(RedisResult<Connection>, Instant)>);

impl Attempt {
    /// Continues the last attempt, or begins one. Each step may take `socket_connect_timeout`, or else `timeout`.
    ///
    /// # Errors
    /// When the server cannot be reached, or one side refuses the other.
    pub async fn connect(
        &mut self,
        target: &Target,
        timeout: Duration,
        answer_timeout: Option<Duration>,
    ) -> RedisResult<Connection> {
        // The last attempt may have ended without a caller. Only a recent success counts then.
        if let Some(Ok((Ok(connection), at))) = self.0.try_join_next()
            && at.elapsed() < FRESH
        {
            return Ok(connection);
        }
        if self.0.is_empty() {
            let timeout = target.sockets().connect_timeout.unwrap_or(timeout);
            let opening = open(target.clone(), timeout, answer_timeout);
            self.0.spawn(async move { (opening.await, Instant::now()) });
        }
        let ended = self.0.join_next().await.and_then(|ended| Some(ended.ok()?.0));
        ended.unwrap_or_else(|| Err(io::Error::other("the runtime that was connecting has ended").into()))
    }
}

async fn open(
    target: Target,
    timeout: Duration,
    answer_timeout: Option<Duration>,
) -> RedisResult<Connection> {
    let config = AsyncConnectionConfig::new().set_response_timeout(answer_timeout);
    let server = target.server(timeout).await?;
    let mut connection = server.connect_with(timeout, config).await?;
    if let Some(name) = &target.sockets().client_name {
        let dialer = server.dialer(timeout);
        match dialer.step(redis::cmd("CLIENT").arg("SETNAME").arg(name).exec_async(&mut *connection)).await {
            Err(error) if is_lost(&error) => return Err(error),
            Err(error) => tracing::warn!("{}: client_name has no effect: {error}", target.display_url()),
            Ok(()) => {}
        }
    }
    Ok(connection)
}
