//! Classifies errors of Redis: may another attempt, or another connection, succeed?

use redis::{ErrorKind, RedisError};

/// Whether the connection can no longer be used.
pub fn is_lost(error: &RedisError) -> bool {
    error.is_unrecoverable_error() || error.is_io_error() || error.is_timeout()
}

/// The code of an error reply. Before Redis 7, the code of a command that failed within a script is in the text.
pub fn code(error: &RedisError) -> Option<&str> {
    // Such a text is "Error running script (…): @user_script:1: -CODE message".
    let text = error.detail().filter(|text| text.starts_with("Error running script"));
    let scripted = text.and_then(|text| text.rsplit_once(": -")?.1.split(' ').next());
    scripted.or_else(|| error.code())
}

/// Whether trying again cannot help: a wrong password, a missing permission, an untrusted certificate.
pub fn is_refused(error: &RedisError) -> bool {
    matches!(code(error), Some("NOAUTH" | "WRONGPASS" | "NOPERM"))
        || error.kind() == ErrorKind::AuthenticationFailed
}

/// How our own error begins when the server refuses what a credential provider has given.
pub(crate) const TOKEN_REFUSED: &str = "the provider's credentials were refused";

/// Whether the server has refused a login by a credential provider. That counts as an error of I/O, to be tried again.
pub fn is_token_refused(error: &RedisError) -> bool {
    error.is_io_error() && error.to_string().contains(TOKEN_REFUSED)
}

/// Whether this server cannot serve the keys, or not yet: a replica, a server that loads its data, a cluster node
/// whose keys have moved. A new connection may find the right one.
pub fn is_misplaced(error: &RedisError) -> bool {
    match code(error) {
        Some(
            "READONLY" | "LOADING" | "MASTERDOWN" | "CLUSTERDOWN" | "TRYAGAIN" | "MOVED" | "ASK"
            | "UNBLOCKED",
        ) => true,
        // The error of a script that ran on such a node has no code of its own.
        _ => error.to_string().contains("non local key in a cluster node"),
    }
}

/// Whether a node has refused a command because it is giving the slot of the keys to another. The command has had no
/// effect. When the move is over, the node answers `MOVED`.
pub fn is_moving(error: &RedisError) -> bool {
    matches!(error.code(), Some("ASK" | "TRYAGAIN"))
}

/// What to do if a URL of one server has led to a cluster. `None` for an error that does not show that.
pub fn remedy_for_cluster(error: &RedisError) -> Option<String> {
    let is_cluster = matches!(error.code(), Some("CROSSSLOT" | "MOVED"))
        || error.detail().is_some_and(|text| text.contains("not allowed in cluster mode"));
    is_cluster.then(|| {
        format!(
            "it is a Redis Cluster, so use the scheme rediscluster:// (with TLS redisscluster://) and no database; a \
             Python app also needs `import celeriac.redis` ({error})"
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_within_scripts_count_like_those_of_commands() {
        let answer = |text: &str| {
            let value = redis::parse_redis_value(format!("-{text}\r\n").as_bytes()).unwrap();
            value.extract_error().unwrap_err()
        };
        let old = "ERR Error running script (call to f_4521de5f): @user_script:166: @user_script: 166: ";
        for (before, text) in [("", " script: f_4521de5f, on @user_script:1."), (old, "")] {
            let inner = if before.is_empty() { "" } else { "-" };
            let replica = answer(&format!("{before}{inner}READONLY You can't write: a replica.{text}"));
            assert!(code(&replica) == Some("READONLY") && is_misplaced(&replica), "{replica}");
            let refusal = answer(&format!("{before}{inner}NOPERM this user has no permissions{text}"));
            assert!(is_refused(&refusal) && !is_misplaced(&refusal), "{refusal}");
        }
        let other = answer("ERR unknown command `OOM: -READONLY`");
        assert!(!is_misplaced(&other) && !is_refused(&other));
    }
}
