//! Calls commands by name: those of the program, then the built-in ones.

use std::collections::{HashMap, HashSet};
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use celeriac_protocol::Map;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;

use super::arguments::Arguments;
use super::builtin::{self, Call};
use super::error::{Answer, CommandError, other};
use super::kept::Keeper;
use super::memory::MemorySamples;
use crate::base::offload;
use crate::shared::Consumer;

/// The longest time that a command may take: the next one waits for it.
const TIMEOUT: Duration = Duration::from_secs(10);

/// A remote control command of a program. A closure `|consumer, arguments| async move { Ok(…) }` is one.
pub trait Handler: Send + Sync + 'static {
    /// Carries out the command and returns the answer. Further commands wait for it, 10 s at most.
    fn call(&self, consumer: Arc<Consumer>, arguments: Arguments) -> BoxFuture<'static, Answer>;
}

impl<F, O> Handler for F
where
    F: Fn(Arc<Consumer>, Arguments) -> O + Send + Sync + 'static,
    O: Future<Output = Answer> + Send + 'static,
{
    fn call(&self, consumer: Arc<Consumer>, arguments: Arguments) -> BoxFuture<'static, Answer> {
        self(consumer, arguments).boxed()
    }
}

/// Carries out a built-in command without a message from the broker, and returns its answer.
///
/// # Errors
/// When there is no such command, or it fails.
pub async fn call_builtin(consumer: &Arc<Consumer>, name: &str, arguments: Map) -> Answer {
    Commands::default().call(consumer, name, arguments).await
}

#[derive(Default)]
pub(crate) struct Commands {
    /// The program's own commands by name. They replace built-in ones.
    own: HashMap<String, Arc<dyn Handler>>,
    /// The names of the program's commands that change nothing.
    pub(crate) reading: HashSet<String>,
    samples: MemorySamples,
    /// Admits one command at a time that decodes the bodies of tasks, which bounds their memory.
    decoding: Arc<tokio::sync::Mutex<()>>,
    /// Whether later commands may *overtake* a slow command of the program: they run without waiting for its end. Set
    /// by `overtake_slow_commands`.
    pub(crate) may_overtake: bool,
    /// Held while a command changes the worker, so that such commands keep their order (`order.rs`).
    pub(super) turn: tokio::sync::Mutex<()>,
    /// Sees every request, and stores revokes and pauses in the broker for workers that start later.
    pub(crate) keeper: Arc<Keeper>,
}

impl Commands {
    pub(crate) fn add(&mut self, name: impl Into<String>, handler: impl Handler) {
        self.own.insert(name.into(), Arc::new(handler));
    }

    /// The name under which the statistics count a command. All unknown commands share one.
    pub(super) fn known(&self, method: &str) -> &str {
        let own = self.own.get_key_value(method).map(|(name, _)| name.as_str());
        own.or_else(|| Some(builtin::find(method)?.name)).unwrap_or("unknown")
    }

    pub(super) fn is_own(&self, method: &str) -> bool {
        self.own.contains_key(method)
    }

    /// Whether later commands may overtake this one if it is slow.
    pub(super) fn may_be_overtaken(&self, method: &str) -> bool {
        if self.is_own(method) {
            return self.may_overtake;
        }
        // While a slow command holds `turn`, this one may have to wait for it, and must not hold up further ones.
        let is_behind_slow_one = self.may_overtake && self.turn.try_lock().is_err();
        is_behind_slow_one || builtin::find(method).is_some_and(|one| matches!(one.call, Call::Decoding(_)))
    }

    /// Carries out a command, with protection against panics and commands that hang.
    pub(super) async fn call(&self, consumer: &Arc<Consumer>, name: &str, arguments: Map) -> Answer {
        let call = async {
            // Commands treat running and waiting tasks differently, and an executor may notice starts late.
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
