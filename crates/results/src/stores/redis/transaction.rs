//! Writes large values in transactions instead of scripts. Redis copies and hashes every value that a script touches.
//! That takes memory which `maxmemory` does not limit, and Redis serves no other client meanwhile.

use celeriac_redis_client::Connection as Socket;
use redis::{Cmd, RedisResult, Value};

use super::connection::Connection;
use crate::Error;

/// A value of more bytes stays out of scripts.
pub(super) const LARGE: usize = 1 << 20;

/// Runs and retries `attempt` as [`Connection::exchange`] does, while no other transaction uses the connection. The
/// flag that `attempt` gets says whether an earlier attempt may have run.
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
        // An empty transaction tests the right to use `MULTI`. Without that right, Redis would run the real commands
        // one by one. It also ends an earlier `WATCH`.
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
    // `MULTI` and `EXEC` are added by hand, because `Pipeline::atomic` would only report `EXECABORT`. That hides the
    // refused command's own error, which says whether a retry may succeed.
    let mut pipeline = redis::pipe();
    pipeline.cmd("MULTI");
    for command in commands {
        pipeline.add_command(command);
    }
    // There is one reply for `MULTI`, one for each queued command, and one for `EXEC`. Only the last can be an array.
    for answer in socket.send_packed_commands(pipeline.cmd("EXEC"), 0, N + 2).await? {
        if let Value::Array(answers) = answer {
            return Ok(Some(answers));
        }
        answer.extract_error()?;
    }
    Ok(None)
}
