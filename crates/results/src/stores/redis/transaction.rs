//! Writes large values in transactions. Redis copies and hashes whatever a script touches, beyond `maxmemory`, and
//! serves nobody else meanwhile.

use celeriac_redis_client::Connection as Socket;
use redis::{Cmd, RedisResult, Value};

use super::connection::Connection;
use crate::Error;

/// A value of more bytes stays out of scripts.
pub(super) const LARGE: usize = 1 << 20;

/// Makes attempts while no other transaction uses the connection, like [`Connection::exchange`].
///
/// Returns `None` if Redis refuses a command. The caller then uses its script, which needs fewer rights.
pub(super) async fn run<T, F: Future<Output = RedisResult<T>>>(
    connection: &Connection,
    retries: u32,
    attempt: impl Fn(Socket, bool) -> F,
) -> Result<Option<T>, Error> {
    let _alone = connection.transaction.lock().await;
    let attempt = &attempt;
    let checked = |mut socket, may_have_run| async move {
        // After a refused `MULTI`, Redis would run the commands one by one. This also ends an earlier `WATCH`.
        commit(&mut socket, []).await?;
        attempt(socket, may_have_run).await
    };
    let answer = connection.exchange(retries, checked).await?;
    Ok(answer.inspect_err(|error| tracing::debug!("Redis refuses a transaction: {error}")).ok())
}

/// Runs commands as a single step. Returns their answers, which may be errors, or `None` if a watched key has changed.
pub(super) async fn commit<const N: usize>(
    socket: &mut Socket,
    commands: [Cmd; N],
) -> RedisResult<Option<Vec<Value>>> {
    // An atomic pipeline would report `EXECABORT`, which does not say whether a retry may succeed.
    let mut pipeline = redis::pipe();
    pipeline.cmd("MULTI");
    for command in commands {
        pipeline.add_command(command);
    }
    for answer in socket.send_packed_commands(pipeline.cmd("EXEC"), 0, N + 2).await? {
        if let Value::Array(answers) = answer {
            return Ok(Some(answers));
        }
        answer.extract_error()?;
    }
    Ok(None)
}
