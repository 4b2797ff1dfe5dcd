//! Calls commands by name: those of the program, then the built-in ones.

use std::collections::{HashMap, HashSet};
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use celeriac_protocol::{Map, Value};
use futures_util::FutureExt;
use futures_util::future::BoxFuture;

use super::arguments::Arguments;
use super::builtin::{self, Call};
use super::error::{CommandError, other};
use super::kept::Keeper;
use super::memory::MemorySamples;
use crate::base::offload;
use crate::shared::Consumer;

/// The longest time that a command may take: the next one waits for it.
const TIMEOUT: Duration = Duration::from_secs(10);

/// A remote control command of a program. Closures implement this: `|consumer, arguments| async move { Ok(…)
/// }`.
pub trait Handler: Send + Sync + 'static {
    /// Carries out the command and returns the answer. Further commands wait for it, 10 s at most.
    fn call(
        &self,
        consumer: Arc<Consumer>,
        arguments: Arguments,
    ) -> BoxFuture<'static, Result<Value, CommandError>>;
}

impl<F, O> Handler for F
where
    F: Fn(Arc<Consumer>, Arguments) -> O + Send + Sync + 'static,
    O: Future<Output = Result<Value, CommandError>> + Send + 'static,
{
    fn call(
        &self,
        consumer: Arc<Consumer>,
        arguments: Arguments,
    ) -> BoxFuture<'static, Result<Value, CommandError>> {
        self(consumer, arguments).boxed()
    }
}

/// Carries out a built-in command without a message from the broker, and returns its answer.
///
/// # Errors
/// When there is no such command, or it fails.
pub async fn call_builtin(
    consumer: &Arc<Consumer>,
    name: &str,
    arguments: Map,
) -> Result<Value, CommandError> {
    Commands::default().call(consumer, name, arguments).await
}

/// The commands of a worker.
#[derive(Default)]
pub(crate) struct Commands {
    /// The program's own commands by name. They replace built-in ones.
    own: HashMap<String, Arc<dyn Handler>>,
    /// Those of them that change nothing.
    pub(crate) reading: HashSet<String>,
    samples: MemorySamples,
    /// One command decodes at a time, which bounds their memory.
    decoding: Arc<tokio::sync::Mutex<()>>,
    /// Whether later commands may overtake one of the program's own that is slow.
    pub(crate) may_overtake: bool,
    /// The command that changes the worker has it (`order.rs`).
    pub(super) turn: tokio::sync::Mutex<()>,
    /// Hears all requests.
    pub(crate) keeper: Arc<Keeper>,
}

impl Commands {
    pub(crate) fn add(&mut self, name: impl Into<String>, handler: impl Handler) {
        self.own.insert(name.into(), Arc::new(handler));
    }

    /// The name under which requests for a command are counted.
    pub(super) fn known(&self, method: &str) -> &str {
        let own = self.own.get_key_value(method).map(|(name, _)| name.as_str());
        own.or_else(|| Some(builtin::find(method)?.name)).unwrap_or("unknown")
    }

    /// Whether the program has its own command with that name.
    pub(super) fn is_own(&self, method: &str) -> bool {
        self.own.contains_key(method)
    }

    /// Whether later commands may overtake this one if it is slow.
    pub(super) fn may_be_overtaken(&self, method: &str) -> bool {
        if self.is_own(method) {
            return self.may_overtake;
        }
        self.may_overtake && self.turn.try_lock().is_err()
            || builtin::find(method).is_some_and(|builtin| matches!(builtin.call, Call::Decoding(_)))
    }

    /// Carries out a command, with protection against panics and commands that hang.
    pub(super) async fn call(
        &self,
        consumer: &Arc<Consumer>,
        name: &str,
        arguments: Map,
    ) -> Result<Value, CommandError> {
        let call = async {
            consumer.pool.executor.poll_started();
            if let Some(handler) = self.own.get(name) {
                return handler.call(consumer.clone(), Arguments(arguments)).await;
            }
            let builtin = builtin::find(name).ok_or_else(|| CommandError::Unknown(name.to_owned()))?;
            builtin.check(&arguments)?;
            let arguments = Arguments(arguments);
            match builtin.call {
                Call::Sync(call) => call(consumer, arguments),
                Call::Decoding(call) => {
                    let (consumer, turn) = (consumer.clone(), self.decoding.clone().lock_owned().await);
                    let decode = move || {
                        let _turn = turn;
                        call(&consumer, arguments)
                    };
                    offload::blocking(decode).await
                }
                Call::Async(call) => call(consumer.clone(), arguments).await,
                Call::Memory(call) => call(&self.samples),
            }
        };
        match tokio::time::timeout(TIMEOUT, AssertUnwindSafe(call).catch_unwind()).await {
            Ok(Ok(outcome)) => outcome,
            Ok(Err(_)) => Err(other("RuntimeError", "the command panicked")),
            Err(_) => Err(other("TimeoutError", format!("the command took longer than {TIMEOUT:?}"))),
        }
    }
}
