//! Examines the server and its settings for `celeriac redis doctor`.

use celeriac_broker::Error;

use super::queries::{Queries, number, texts};
use super::report::{Report, Server};

/// The output buffer that Redis grants subscribers by default. With less, it disconnects clients that are slow for a
/// moment.
const DEFAULT_BUFFER: u64 = 32 << 20;

pub(super) async fn examine(queries: &Queries, report: &mut Report) -> Result<(), Error> {
    let info = match queries.query(&["INFO"]).await {
        // A user who may not ask gets no findings about the server.
        Err(Error::AccessRefused { .. }) => Vec::new(),
        answer => texts(answer?),
    };
    let field = |name: &str| {
        let value = info.iter().find_map(|line| line.split_once(':').filter(|(field, _)| *field == name));
        value.map_or("", |(_, value)| value.trim())
    };
    report.server = Server {
        version: field("redis_version").to_owned(),
        used_memory: field("used_memory").parse().unwrap_or(0),
        policy: field("maxmemory_policy").to_owned(),
        has_aof: field("aof_enabled") == "1",
    };
    let Server { version, policy, has_aof, .. } = report.server.clone();
    let major = version.split('.').next().and_then(|major| major.parse::<u32>().ok());
    if major.is_some_and(|major| major < 6) {
        report.add(format!("Redis {version} does not report queue changes; use version 6 or newer"), None);
    }
    if policy != "noeviction" && !policy.is_empty() {
        report.add(
            format!("maxmemory-policy is {policy}: Redis may evict queues when it is full; use noeviction"),
            None,
        );
    }
    if !has_aof && !info.is_empty() {
        let text = "there is no append-only file: a crash loses everything since the last snapshot; use \
             appendonly yes";
        report.add(text, None);
    }
    // A user who may not read settings gets no findings about them.
    let setting = async |name: &str| match queries.query(&["CONFIG", "GET", name]).await {
        Ok(answer) => texts(answer).into_iter().nth(1).unwrap_or_default(),
        Err(_) => String::new(),
    };
    let timeout = setting("timeout").await;
    if timeout.parse::<u64>().is_ok_and(|seconds| seconds > 0) {
        report.add(format!("timeout is {timeout}: Redis closes idle connections; use 0"), None);
    }
    let limits = setting("client-output-buffer-limit").await;
    if let Some(limit) = pubsub_limit(&limits).filter(|limit| *limit > 0 && *limit < DEFAULT_BUFFER) {
        let text = format!(
            "client-output-buffer-limit pubsub is {limit} bytes: slow subscribers are disconnected; use \
             32mb or more"
        );
        report.add(text, None);
    }
    report.alone = is_alone(queries).await;
    Ok(())
}

/// Reads HARD from a `client-output-buffer-limit` such as `normal 0 0 0 … pubsub HARD SOFT SECONDS`.
fn pubsub_limit(limits: &str) -> Option<u64> {
    let mut words = limits.split_whitespace().skip_while(|word| *word != "pubsub");
    words.nth(1)?.parse().ok()
}

/// Whether nobody else is connected to this database; `false` for a user who may not ask.
async fn is_alone(queries: &Queries) -> bool {
    let (Ok(id), Ok(list)) =
        (queries.query(&["CLIENT", "ID"]).await, queries.query(&["CLIENT", "LIST"]).await)
    else {
        return false;
    };
    let (id, list) = (format!("id={}", number(&id)), texts(list));
    let has = |line: &str, wanted: &str| line.split(' ').any(|word| word == wanted);
    let Some(own) = list.iter().find(|line| has(line, &id)) else { return false };
    let Some(database) = own.split(' ').find(|word| word.starts_with("db=")) else { return false };
    !list.iter().any(|line| has(line, database) && !has(line, &id))
}

#[cfg(test)]
mod tests {
    use super::pubsub_limit;

    #[test]
    fn limits_are_read() {
        let limits = "normal 0 0 0 slave 268435456 67108864 60 pubsub 33554432 8388608 60";
        assert_eq!(pubsub_limit(limits), Some(33_554_432));
        assert_eq!(pubsub_limit("normal 0 0 0"), None);
    }
}
