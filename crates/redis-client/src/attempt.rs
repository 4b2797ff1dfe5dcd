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

/// Without it, callers with less patience than the name server would never get a connection.
#[derive(Debug, Default)]
pub struct Attempt(JoinSet<(RedisResult<Connection>, Instant)>);

impl Attempt {
    /// Continues the last attempt, or begins one. Each step may take `socket_connect_timeout`, or else `patience`.
    ///
    /// # Errors
    /// When the server cannot be reached, or one side refuses the other.
    pub async fn connect(
        &mut self,
        target: &Target,
        patience: Duration,
        answer_timeout: Option<Duration>,
    ) -> RedisResult<Connection> {
        // A failure for which nobody has waited says nothing about now.
        if let Some(Ok((Ok(connection), at))) = self.0.try_join_next()
            && at.elapsed() < FRESH
        {
            return Ok(connection);
        }
        if self.0.is_empty() {
            let patience = target.sockets().connect_timeout.unwrap_or(patience);
            let opening = open(target.clone(), patience, answer_timeout);
            self.0.spawn(async move { (opening.await, Instant::now()) });
        }
        let ended = self.0.join_next().await.and_then(|ended| Some(ended.ok()?.0));
        ended.unwrap_or_else(|| Err(io::Error::other("the runtime that was connecting has ended").into()))
    }
}

async fn open(
    target: Target,
    patience: Duration,
    answer_timeout: Option<Duration>,
) -> RedisResult<Connection> {
    let config = AsyncConnectionConfig::new().set_response_timeout(answer_timeout);
    let server = target.server(patience).await?;
    let mut connection = server.connect_with(patience, config).await?;
    if let Some(name) = &target.sockets().client_name {
        let mut command = redis::cmd("CLIENT");
        let naming = command.arg("SETNAME").arg(name).exec_async(&mut *connection);
        match server.dialer(patience).step(naming).await {
            Err(error) if is_lost(&error) => return Err(error),
            Err(error) => tracing::warn!("{}: client_name has no effect: {error}", target.display_url()),
            Ok(()) => {}
        }
    }
    Ok(connection)
}
