//! The commands, scans and scripts by which `celeriac redis doctor` reads Redis.

use std::sync::Arc;

use celeriac_broker::Error;
use futures_util::future::join_all;
use redis::{Cmd, Value, cmd};

use crate::connection_state::ConnectionState;
use crate::keys::Keys;
use crate::reply;

/// How many keys or members one page has.
pub(super) const PAGE: usize = 500;

pub(super) struct Queries {
    pub connection: Arc<ConnectionState>,
}

impl Queries {
    pub(super) fn keys(&self) -> &Keys {
        &self.connection.client.keys
    }

    /// All registered connections (*owners*), each followed by the time of its last heartbeat in ms since 1970.
    pub(super) async fn owners(&self) -> Result<Vec<String>, Error> {
        Ok(texts(self.ask("owners", false, &[""; 0]).await?))
    }

    /// Runs one check of `doctor.lua` on these queues, owners or leases. With `repair`, it also repairs what it finds.
    pub(super) async fn ask(
        &self,
        question: &str,
        repair: bool,
        names: &[impl AsRef<str> + Sync],
    ) -> Result<Value, Error> {
        let client = &self.connection.client;
        let call = client.call(&client.scripts.doctor, |call| {
            call.arg(question).arg(u8::from(repair));
            names.iter().fold(call, |call, name| call.arg(name.as_ref()))
        });
        call.await
    }

    pub(super) async fn query(&self, words: &[&str]) -> Result<Value, Error> {
        self.connection.client.query(Cmd::new().arg(words)).await
    }

    /// Begins a SCAN of the keys that match a glob.
    pub(super) fn scan_keys(&self, glob: &str) -> Scan<'_> {
        Scan { glob: Some(glob.to_owned()), ..self.scan(&cmd("SCAN"), PAGE) }
    }

    /// Begins an HSCAN, SSCAN or ZSCAN. `command` has its key.
    pub(super) fn scan(&self, command: &Cmd, page_size: usize) -> Scan<'_> {
        Scan { queries: self, command: command.clone(), glob: None, page_size, cursor: Some("0".to_owned()) }
    }

    /// The keys that have the type `kind` and that this user may read. SCAN itself filters by type only since Redis 6.
    pub(super) async fn of_type(&self, kind: &str, keys: Vec<String>) -> Result<Vec<String>, Error> {
        let kinds = join_all(keys.iter().map(async |key| self.query(&["TYPE", key]).await)).await;
        let mut found = Vec::new();
        for (key, answer) in keys.into_iter().zip(kinds) {
            match answer {
                // A forbidden key is skipped. A forbidden command ("no permissions to run the …") is an error.
                Err(Error::AccessRefused { reason, .. }) if !reason.contains("to run the") => {}
                answer => found.extend((text(answer?) == kind).then_some(key)),
            }
        }
        Ok(found)
    }
}

pub(super) struct Scan<'a> {
    queries: &'a Queries,
    command: Cmd,
    glob: Option<String>,
    page_size: usize,
    /// `None` after the last page.
    cursor: Option<String>,
}

impl Scan<'_> {
    pub(super) async fn next_page(&mut self) -> Result<Option<Vec<String>>, Error> {
        let Some(cursor) = self.cursor.take() else { return Ok(None) };
        let (mut command, filter) = (self.command.clone(), self.glob.as_ref().map(|glob| ("MATCH", glob)));
        command.arg(cursor).arg(filter).arg("COUNT").arg(self.page_size);
        let mut answer = reply::array(self.queries.connection.client.query(&command).await?).into_iter();
        self.cursor = answer.next().map(text).filter(|next| !next.is_empty() && next != "0");
        Ok(Some(answer.next().map(texts).unwrap_or_default()))
    }
}

fn text(value: Value) -> String {
    match value {
        Value::BulkString(bytes) => String::from_utf8_lossy(&bytes).into_owned(),
        value => redis::from_redis_value(value).unwrap_or_default(),
    }
}

/// The texts of a list, the keys and values of a map, or the lines of a text.
pub(super) fn texts(value: Value) -> Vec<String> {
    match value {
        Value::Array(values) | Value::Set(values) => values.into_iter().map(text).collect(),
        Value::Map(pairs) => pairs.into_iter().flat_map(|(key, value)| [text(key), text(value)]).collect(),
        Value::Nil | Value::Okay => Vec::new(),
        value => text(value).lines().map(str::to_owned).collect(),
    }
}

pub(super) fn number(value: &Value) -> i64 {
    reply::number(value).unwrap_or(0)
}

pub(super) fn numbers(value: Value) -> Vec<i64> {
    reply::array(value).iter().map(number).collect()
}
