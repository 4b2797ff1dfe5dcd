//! Stores states of tasks, unless they must not replace the current ones. Each way falls back to the next:
//!
//! | way | for |
//! |---|---|
//! | one script call for many states | states of up to [`SMALL`] bytes, while nothing goes wrong |
//! | one script call for the state | states of up to [`LARGE`] bytes, which replace none that is larger |
//! | `WATCH` and a transaction | larger states |
//! | the script without a limit | a refused transaction, or a current state that cannot be decoded |

use std::slice;
use std::sync::Arc;

use bytes::Bytes;
use celeriac_protocol::{State, TaskMeta};
use celeriac_redis_client::Connection as Socket;
use redis::{Cmd, RedisResult, Value};

use super::connection::Connection;
use super::keys::{self, Keys};
use super::script::Script;
use super::transaction::{self, LARGE};
use crate::stores::shared::batcher::{Batch, Batcher};
use crate::{Error, Settings, backoff};

const STORE_RESULT: &str = include_str!("lua/store_result.lua");
/// The script's answer if the current state is too large for it.
const TOO_LARGE: Value = Value::Int(-1);

/// A state of more bytes is written alone. Redis serves nobody else while a script runs.
const SMALL: usize = 16 << 10;

#[derive(Clone)]
pub(super) struct EncodedState {
    pub(super) id: String,
    pub(super) data: Bytes,
    /// Whether another worker may have ended the task already. If so, this state replaces no final state.
    pub(super) may_be_outdated: bool,
    /// How often it is sent again while Redis is unavailable.
    pub(super) retries: u32,
}

impl EncodedState {
    pub(super) fn new(meta: &TaskMeta, settings: &Settings) -> Result<Self, Error> {
        // The script cannot read compressed states, but only final ones are compressed.
        let (id, data) = (meta.id.clone(), settings.encode_compressed(meta)?);
        // The message of a retry is sent before its state is stored, so another worker may have ended the task.
        Ok(EncodedState {
            id,
            data,
            may_be_outdated: meta.state == State::Retry,
            retries: backoff::MAX_RETRIES,
        })
    }
}

pub(super) struct Writer {
    connection: Arc<Connection>,
    keys: Arc<Keys>,
    settings: Arc<Settings>,
    store_result: Script,
}

impl Batcher<Writer> {
    /// Writes a state, unless it must not replace the current one.
    pub(super) async fn write(self: &Arc<Self>, state: &EncodedState) -> Result<(), Error> {
        if state.data.len() <= SMALL && self.ask(state.clone()).await == Some(true) {
            return Ok(());
        }
        // Boxed, so that the futures of all other writes stay small.
        Box::pin(self.batch.write_alone(state)).await
    }
}

impl Batch for Writer {
    type Request = EncodedState;
    /// Whether the script has dealt with the state: it has stored it (answer 1), or kept the current one (answer 0).
    type Answer = bool;
    const SIZE: usize = 256;

    /// Makes one attempt. After any trouble each state is written alone, so that only its own caller gets its error.
    async fn answer(&self, states: &[EncodedState]) -> Vec<bool> {
        let mut call = self.store_result.by_hash();
        self.add_arguments(&mut call, states, /* replaceable */ &[], Some(LARGE));
        let Some(Value::Array(answers)) = self.connection.try_once(&call).await else { return Vec::new() };
        answers.iter().map(|answer| matches!(answer, Value::Int(0 | 1))).collect()
    }
}

impl Writer {
    pub(super) fn new(connection: Arc<Connection>, keys: Arc<Keys>, settings: Arc<Settings>) -> Self {
        Writer { connection, keys, settings, store_result: Script::new(STORE_RESULT) }
    }

    async fn write_alone(&self, state: &EncodedState) -> Result<(), Error> {
        if state.data.len() <= LARGE && self.write_by_script(state, Some(LARGE)).await? {
            return Ok(());
        }
        let attempt = |socket, _| self.write_by_transaction(socket, state);
        if transaction::run(&self.connection, state.retries, attempt).await? != Some(true) {
            self.write_by_script(state, /* limit */ None).await?;
        }
        Ok(())
    }

    /// Writes a state with `WATCH`, and starts over if another client changes the key meanwhile. Returns false, and
    /// does nothing, if the current state cannot be decoded. The script needs only the status, so it can still decide.
    async fn write_by_transaction(&self, mut socket: Socket, state: &EncodedState) -> RedisResult<bool> {
        let (key, data) = (self.keys.result(&state.id), state.data.as_ref());
        loop {
            redis::cmd("WATCH").arg(&key).exec_async(&mut *socket).await?;
            let current: Option<Vec<u8>> = Cmd::get(&key).query_async(&mut *socket).await?;
            let can_replace = current.map_or(Some(true), |current| self.can_replace(state, current));
            if can_replace != Some(true) {
                return Ok(can_replace.is_some());
            }
            let set = keys::set(&key, data, &self.settings);
            if let Some(answers) = transaction::commit(&mut socket, [set, Cmd::publish(&key, data)]).await? {
                return Value::Array(answers).extract_error().map(|_| true);
            }
        }
    }

    /// Returns false, and does nothing, if the current state has more bytes than `limit`.
    async fn write_by_script(&self, state: &EncodedState, limit: Option<usize>) -> Result<bool, Error> {
        // The script cannot read a compressed current state, so it returns that state with its hash. If the state may
        // be replaced, the next call passes the hash as the permission to do so.
        let mut replaceable = Vec::new();
        loop {
            let add_arguments =
                |call: &mut Cmd, _| self.add_arguments(call, slice::from_ref(state), &replaceable, limit);
            let answers = self.store_result.run(&self.connection, state.retries, add_arguments).await?;
            let Ok(Some(answer)) = answers.into_sequence().map(|mut all| all.pop()) else { return Ok(true) };
            // The answer is an array only if the current state is compressed.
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

    /// Adds the keys, the expiry, the serializer, a replaceable hash, the limit, and the states (`store_result.lua`).
    fn add_arguments(
        &self,
        call: &mut Cmd,
        states: &[EncodedState],
        replaceable: &[u8],
        limit: Option<usize>,
    ) {
        call.arg(states.len());
        for state in states {
            call.arg(self.keys.result(&state.id));
        }
        call.arg(self.settings.seconds().unwrap_or_default()).arg(self.settings.serializer.name());
        call.arg(replaceable).arg(limit.map(|limit| limit.to_string()).unwrap_or_default());
        for state in states {
            call.arg(state.data.as_ref()).arg(u8::from(state.may_be_outdated));
        }
    }

    /// Whether `state` may replace `current`, by the same rule as in the script. `None` if `current` cannot be decoded.
    fn can_replace(&self, state: &EncodedState, current: Vec<u8>) -> Option<bool> {
        let current = self.settings.decode(&state.id, current).ok()?.state;
        Some(!(current == State::Success || (state.may_be_outdated && current.is_ready())))
    }
}
