//! Tells a server that takes no writes from one that does.

use std::collections::HashMap;

use redis::aio::MultiplexedConnection;
use redis::{RedisResult, Value};

use crate::failure::{code, is_lost};

/// Fails on a read-only replica. `sorted_set` is a key that the user may change; it stays as it is.
///
/// `ROLE` and `INFO` are often forbidden, but `HELLO` rarely is. The role alone does not decide, since a replica may
/// be writable, and a proxy or a server before Redis 6 may lack `HELLO`.
pub(crate) async fn refuse(connection: &mut MultiplexedConnection, sorted_set: &str) -> RedisResult<()> {
    let hello = redis::cmd("HELLO").query_async::<HashMap<String, Value>>(connection).await;
    let role = match hello {
        Err(error) if is_lost(&error) => return Err(error),
        hello => {
            hello.ok().and_then(|mut hello| redis::from_redis_value::<String>(hello.remove("role")?).ok())
        }
    };
    if role.as_deref() == Some("master") {
        return Ok(());
    }
    // This write changes nothing, since no member has an empty name.
    match redis::cmd("ZREM").arg(sorted_set).arg("").exec_async(connection).await {
        Err(error) if code(&error) == Some("READONLY") || is_lost(&error) => Err(error),
        // The user may not even try the write, so the role decides, and it is not "master".
        Err(_) if role.is_some() => Err(redis::make_extension_error(
            "READONLY".to_owned(),
            Some("the server is a replica".to_owned()),
        )),
        _ => Ok(()),
    }
}
