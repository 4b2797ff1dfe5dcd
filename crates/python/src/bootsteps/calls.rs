//! What the app's code in the main process can ask of the worker (`python/celeriac/steps`, `main/state.py`).

use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use async_trait::async_trait;
use celeriac_protocol::{Map, Value};
use celeriac_worker::control::call_builtin;
use celeriac_worker::{Consumer, Shutdown, ShutdownHandle, members_with_load};

use super::gossip;
use crate::host::CallHandler;
use crate::report::added_tasks;

/// How long `discard_revoked` waits until the broker has removed the revokes that it keeps.
const UNDO_TIMEOUT: Duration = Duration::from_secs(2);

/// Answers with the built-in remote control commands, and with calls that remote control lacks.
pub(super) struct Calls {
    pub shutdown: ShutdownHandle,
    consumer: OnceLock<Weak<Consumer>>,
    exit_code: OnceLock<u8>,
}

impl Calls {
    pub(super) fn new(shutdown: ShutdownHandle) -> Self {
        Calls { shutdown, consumer: OnceLock::new(), exit_code: OnceLock::new() }
    }

    /// Supplies the consumer once the worker has started. Calls that need it fail until then.
    pub(super) fn bind(&self, consumer: &Arc<Consumer>) {
        self.consumer.get_or_init(|| Arc::downgrade(consumer));
    }

    /// Ends the worker. The first code other than 0 counts.
    pub(super) fn exit(&self, code: u8, how: Shutdown) {
        if code != 0 {
            self.exit_code.get_or_init(|| code);
        }
        self.shutdown.request(how);
    }

    pub(super) fn exit_code(&self) -> Option<u8> {
        self.exit_code.get().copied()
    }
}

#[async_trait]
impl CallHandler for Calls {
    async fn call(&self, method: &str, arguments: &Map) -> Result<Value, String> {
        let consumer = || self.consumer.get().and_then(Weak::upgrade).ok_or("the worker is not running");
        let argument = |name| arguments.get(name).unwrap_or(&Value::Null);
        match method {
            "exit" => {
                let how = if argument("cold").is_true() { Shutdown::Now } else { Shutdown::Warm };
                self.exit(exit_code(argument("code")), how);
            }
            "event" => {
                let kind = argument("type").as_str().ok_or("the type is not a string")?;
                let fields = argument("fields").as_map().cloned().unwrap_or_default();
                consumer()?.events().send(kind.to_owned(), fields);
            }
            "prefetch" => consumer()?.set_prefetch_count(match argument("count") {
                Value::Null => None,
                Value::Int(count @ 0..) => Some(u16::try_from(*count).unwrap_or(u16::MAX)),
                _ => return Err("the count is not an integer of 0 or more".to_owned()),
            }),
            "members" => return Ok(gossip::list(&consumer()?.cluster().members())),
            "members_with_load" => {
                return Ok(members_with_load(&*consumer()?).await.as_deref().map(gossip::list).into());
            }
            // Makes this worker a candidate in an election.
            "election" => gossip::stand(&*consumer()?, arguments)?,
            "clock_value" => return Ok(consumer()?.clock().value().into()),
            "clock_adjust" => {
                let other = argument("other").as_i64().and_then(|other| u64::try_from(other).ok());
                return Ok(consumer()?.clock().adjust(other.unwrap_or_default()).into());
            }
            // The app has added or changed tasks while the worker runs.
            "tasks" => {
                consumer()?.declare_tasks(&added_tasks(argument("tasks")).map_err(|error| error.to_string())?)
            }
            "add_revoked" => consumer()?.revokes().take_over(&ids(argument("ids"))),
            "discard_revoked" => {
                let consumer = consumer()?;
                match argument("ids") {
                    Value::Null => consumer.revokes().clear(),
                    named => consumer.revokes().forget(&ids(named)),
                }
                // The app may send a task with such an id next.
                consumer.revokes().until_stored(UNDO_TIMEOUT).await;
            }
            "is_revoked" => {
                let consumer = consumer()?;
                return Ok(argument("id")
                    .to_name()
                    .is_some_and(|id| consumer.revokes().contains(&id))
                    .into());
            }
            command => {
                let answer = call_builtin(&consumer()?, command, arguments.clone()).await;
                let answer = answer.map_err(|error| error.to_string())?;
                let refusal = answer.as_map().and_then(|answer| answer.get("error")?.as_str());
                return refusal.map(str::to_owned).map_or(Ok(answer), Err);
            }
        }
        Ok(Value::Null)
    }
}

/// The task ids in a list. Items that are lists or dicts are skipped, since they cannot be ids.
fn ids(list: &Value) -> Vec<String> {
    list.as_list().unwrap_or_default().iter().filter_map(Value::to_name).collect()
}

/// The exit code for the argument of `SystemExit`, as the interpreter chooses it.
fn exit_code(code: &Value) -> u8 {
    match code {
        Value::Null | Value::Bool(false) => 0,
        Value::Int(code) => code.to_le_bytes()[0],
        _ => 1,
    }
}
