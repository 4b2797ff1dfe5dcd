//! Reads results. Concurrent reads are combined into one command.

use std::sync::Arc;

use celeriac_protocol::TaskMeta;
use redis::{Cmd, Value};

use super::connection::Connection;
use super::denial;
use super::keys::Keys;
use crate::stores::shared::batcher::Batch;
use crate::{Error, Settings};

pub(super) struct Fetcher {
    connection: Arc<Connection>,
    keys: Arc<Keys>,
    settings: Arc<Settings>,
}

impl Batch for Fetcher {
    type Request = String;
    type Answer = Result<TaskMeta, Error>;
    const SIZE: usize = 1_000;

    async fn answer(&self, ids: &[String]) -> Vec<Result<TaskMeta, Error>> {
        // A single id uses GET, which reports a key that is no string as `WRONGTYPE`. MGET treats it as missing.
        let mut get = Cmd::new();
        get.arg(if ids.len() == 1 { "GET" } else { "MGET" });
        for id in ids {
            get.arg(self.keys.result(id));
        }
        // The inner error is an error reply of Redis. The outer one means that Redis is unavailable.
        match self.connection.query(&get).await {
            Ok(Ok(Value::Array(all))) if all.len() == ids.len() && ids.len() > 1 => {
                all.into_iter().zip(ids).map(|(value, id)| self.decode(id, value)).collect()
            }
            Ok(Ok(value)) => ids.iter().map(|id| self.decode(id, value.clone())).collect(),
            Ok(Err(error)) if error.code() == Some("WRONGTYPE") => {
                ids.iter().map(|id| Err(Error::invalid(id, &error))).collect()
            }
            Ok(Err(error)) => {
                let error = denial::of_command(self.connection.unavailable(&error), &get);
                ids.iter().map(|_| Err(error.clone())).collect()
            }
            Err(error) => ids.iter().map(|_| Err(error.clone())).collect(),
        }
    }
}

impl Fetcher {
    pub(super) fn new(connection: Arc<Connection>, keys: Arc<Keys>, settings: Arc<Settings>) -> Self {
        Fetcher { connection, keys, settings }
    }

    fn decode(&self, id: &str, value: Value) -> Result<TaskMeta, Error> {
        match value {
            Value::Nil => Ok(TaskMeta::pending(id)),
            Value::BulkString(data) => self.settings.decode(id, data),
            other => Err(Error::invalid(id, format!("unexpected reply from Redis: {other:?}"))),
        }
    }
}
