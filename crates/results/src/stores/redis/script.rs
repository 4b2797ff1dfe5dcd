use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use redis::{Cmd, Value};

use super::connection::Connection;
use super::denial;
use crate::Error;

/// A Lua script. Redis executes it as a single step.
pub(super) struct Script {
    code: &'static str,
    /// The hash by which Redis identifies the script after the first call.
    hash: String,
}

impl Script {
    pub(super) fn new(code: &'static str) -> Self {
        Script { code, hash: redis::Script::new(code).get_hash().to_owned() }
    }

    /// A call that still needs its keys and arguments. It fails if Redis does not know the script.
    pub(super) fn by_hash(&self) -> Cmd {
        let mut call = Cmd::new();
        call.arg("EVALSHA").arg(&self.hash);
        call
    }

    /// Runs the script by its hash, or by its code if Redis does not know it yet.
    ///
    /// `add_arguments` adds the number of keys, the keys and the arguments. Its second parameter is whether
    /// the script may have run before: the connection may have been lost before the answer arrived.
    pub(super) async fn run(
        &self,
        connection: &Connection,
        retries: u32,
        add_arguments: impl Fn(&mut Cmd, bool),
    ) -> Result<Value, Error> {
        let call = |command: &str, script: &str, may_have_run| {
            let mut call = Cmd::new();
            call.arg(command).arg(script);
            add_arguments(&mut call, may_have_run);
            call
        };
        let may_have_run = AtomicBool::new(false);
        let by_hash = |is_retry| {
            may_have_run.fetch_or(is_retry, Relaxed);
            call("EVALSHA", &self.hash, is_retry)
        };
        match connection.query_with(retries, by_hash).await? {
            // An earlier attempt may have run the script before Redis restarted and forgot it, hence `may_have_run`.
            Err(error) if error.code() == Some("NOSCRIPT") => {
                let by_code = |is_retry| call("EVAL", self.code, is_retry || may_have_run.load(Relaxed));
                connection.query_with(retries, by_code).await?
            }
            answer => answer,
        }
        .map_err(|error| {
            denial::of_script(connection.unavailable(&error), self.code, &call("EVAL", "", false))
        })
    }
}
