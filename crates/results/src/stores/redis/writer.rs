use std::sync::Arc;

use bytes::Bytes;
use celeriac_protocol::{State, TaskMeta};
use celeriac_redis_client::Connection as Socket;
use redis::{Cmd, RedisResult, Value};

use super::connection::Connection;
use super::keys::Keys;
use super::script::Script;
use super::transaction::{self, LARGE};
use crate::{Error, Settings, compression};

const STORE_RESULT: &str = include_str!("lua/store_result.lua");
/// The script's answer if the current state is too large for it.
const TOO_LARGE: Value = Value::Int(-1);

/// A state of a task that is ready to be written.
pub(super) struct EncodedState {
    pub(super) id: String,
    pub(super) data: Bytes,
    pub(super) is_final: bool,
    /// Whether another worker may have written a later state already.
    pub(super) may_be_outdated: bool,
}

impl EncodedState {
    pub(super) fn new(meta: &TaskMeta, settings: &Settings) -> Result<Self, Error> {
        let (id, mut data, is_final) = (meta.id.clone(), settings.encode(meta)?, meta.state.is_ready());
        // Other states are short, and Redis must read them to decide what may replace them.
        if let Some(algorithm) = settings.compression.filter(|_| is_final) {
            let compressed = compression::compress(&data, algorithm);
            data = compressed.map_err(|error| Error::Encode { id: id.clone(), reason: error.to_string() })?;
        }
        // The message of a retry is sent before its state is stored, so another worker may have ended the
        // task.
        Ok(EncodedState { id, data, is_final, may_be_outdated: meta.state == State::Retry })
    }
}

/// Writes states to Redis, usually with one script in one round trip.
pub(super) struct Writer {
    pub(super) connection: Arc<Connection>,
    keys: Arc<Keys>,
    pub(super) settings: Arc<Settings>,
    store_result: Script,
}

impl Writer {
    pub(super) fn new(connection: Arc<Connection>, keys: Arc<Keys>, settings: Arc<Settings>) -> Self {
        Writer { connection, keys, settings, store_result: Script::new(STORE_RESULT) }
    }

    /// Writes a state, unless it must not replace the current one.
    pub(super) async fn write(&self, state: &EncodedState) -> Result<(), Error> {
        if state.data.len() <= LARGE && self.write_by_script(state, Some(LARGE)).await? {
            return Ok(());
        }
        let attempt = |socket, _| self.write_by_transaction(socket, state);
        if transaction::run(&self.connection, attempt).await? != Some(true) {
            self.write_by_script(state, None).await?;
        }
        Ok(())
    }

    /// Returns false, and does nothing, if the current state cannot be decoded. The script needs only its start.
    async fn write_by_transaction(&self, mut socket: Socket, state: &EncodedState) -> RedisResult<bool> {
        let (key, data) = (self.keys.result(&state.id), state.data.as_ref());
        loop {
            redis::cmd("WATCH").arg(&key).exec_async(&mut *socket).await?;
            let current: Option<Vec<u8>> = Cmd::get(&key).query_async(&mut *socket).await?;
            let can_replace = current.map_or(Some(true), |current| self.can_replace(state, current));
            if can_replace != Some(true) {
                return Ok(can_replace.is_some());
            }
            let mut set = Cmd::set(&key, data);
            if let Some(seconds) = self.settings.seconds() {
                set.arg("EX").arg(seconds);
            }
            if let Some(answers) = transaction::commit(&mut socket, [set, Cmd::publish(&key, data)]).await? {
                return Value::Array(answers).extract_error().map(|_| true);
            }
        }
    }

    /// Returns false, and does nothing, if the current state has more bytes than `limit`.
    async fn write_by_script(&self, state: &EncodedState, limit: Option<usize>) -> Result<bool, Error> {
        let seconds = self.settings.seconds().unwrap_or_default();
        let mut replaceable = Vec::new();
        loop {
            let add_arguments = |call: &mut Cmd, _| {
                call.arg(1).arg(self.keys.result(&state.id));
                call.arg(state.data.as_ref()).arg(&seconds).arg(self.settings.serializer.name());
                call.arg(u8::from(state.may_be_outdated)).arg(&replaceable).arg(limit);
            };
            // The script returns an array only if the current state is compressed.
            let answer = self.store_result.run(&self.connection, add_arguments).await?;
            let Value::Array(answer) = answer else { return Ok(answer != TOO_LARGE) };
            let Ok([Value::BulkString(current), Value::BulkString(hash)]) = <[Value; 2]>::try_from(answer)
            else {
                return Ok(true);
            };
            if self.can_replace(state, current) == Some(false) {
                return Ok(true);
            }
            replaceable = hash;
        }
    }

    /// Decides as the script does, for a compressed or large state. `None` if that cannot be decoded.
    fn can_replace(&self, state: &EncodedState, current: Vec<u8>) -> Option<bool> {
        let current = self.settings.decode(&state.id, current).ok()?.state;
        Some(!(current == State::Success || state.may_be_outdated && current.is_ready()))
    }
}
