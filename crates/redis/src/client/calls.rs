//! Runs Lua scripts. A script may use only the keys that its call declares, but some keys follow from stored data.
//! A script that lacks a key changes nothing and returns the keys that it needs, and is then called again with those.

use celeriac_broker::Error;
use redis::{Cmd, RedisError, RedisResult, Value};

use super::RedisClient;
use crate::error::{error, error_of_partial_script, is_denied};
use crate::reply::text;
use crate::scripts::Script;

/// The first value of an answer by which a script asks for keys (`common.lua`).
const NEEDS_KEYS: &[u8] = b"\0keys";
/// How often a script may ask for keys. It needs up to five calls, and more while others change what it reads.
const MAX_CALLS: usize = 20;
/// The initial capacity of a command's buffers, which suffices for most calls.
const USUAL_ARGUMENTS: usize = 32;
const USUAL_BYTES: usize = 512;

impl RedisClient {
    /// Runs a script that is safe to repeat after a failure.
    pub(crate) async fn call(
        &self,
        script: &Script,
        arguments: impl Fn(&mut Cmd) -> &mut Cmd,
    ) -> Result<Value, Error> {
        self.call_with(script, &mut Vec::new(), arguments).await
    }

    /// The same, declaring `keys` besides the script's fixed ones. If the script asks for others, they replace `keys`.
    pub(crate) async fn call_with(
        &self,
        script: &Script,
        keys: &mut Vec<String>,
        arguments: impl Fn(&mut Cmd) -> &mut Cmd,
    ) -> Result<Value, Error> {
        for _ in 0..MAX_CALLS {
            let names: Vec<_> = keys.iter().map(String::as_str).collect();
            match self.run(script, &names, &arguments, error).await? {
                Value::Array(needed) if needs_keys(&needed) => {
                    *keys = needed.into_iter().skip(1).filter_map(text).collect();
                }
                answer => return Ok(answer),
            }
        }
        Err(Error::NotAccepted(format!("a script requested different keys {MAX_CALLS} times")))
    }

    /// Runs a script that must not run again after it has failed half way: such a failure is [`Error::Lost`].
    pub(crate) async fn call_or_lose(
        &self,
        script: &Script,
        keys: &[&str],
        arguments: impl Fn(&mut Cmd) -> &mut Cmd,
    ) -> Result<Value, Error> {
        self.run(script, keys, arguments, error_of_partial_script).await
    }

    async fn run(
        &self,
        script: &Script,
        keys: &[&str],
        arguments: impl Fn(&mut Cmd) -> &mut Cmd,
        convert: fn(&str, &RedisError) -> Error,
    ) -> Result<Value, Error> {
        match self.evaluate(script, keys, arguments).await {
            Ok(answer) => Ok(answer),
            // Boxed, so that the future of every call stays small.
            Err(failed) if is_denied(&failed) => {
                Err(Box::pin(self.script_denial(script, keys, &failed)).await)
            }
            Err(failed) => Err(self.converted(&failed, convert)),
        }
    }

    async fn evaluate(
        &self,
        script: &Script,
        keys: &[&str],
        arguments: impl Fn(&mut Cmd) -> &mut Cmd,
    ) -> RedisResult<Value> {
        let call = |command: &str, code: &str| {
            let mut call = Cmd::with_capacity(USUAL_ARGUMENTS, USUAL_BYTES);
            call.arg(command).arg(code).arg(script.keys.len() + keys.len()).arg(&script.keys).arg(keys);
            arguments(&mut call);
            call
        };
        match self.send(&call("EVALSHA", script.hash())).await {
            Err(error) if error.code() == Some("NOSCRIPT") => self.send(&call("EVAL", &script.code)).await,
            answer => answer,
        }
    }
}

fn needs_keys(answer: &[Value]) -> bool {
    matches!(answer.first(), Some(Value::BulkString(first)) if first == NEEDS_KEYS)
}
