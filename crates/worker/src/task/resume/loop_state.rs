//! A small value, such as a total, that a resumable loop stores with its *cursor*, the key of its last finished item.

use std::sync::{Arc, Mutex, Weak};

use celeriac_broker::lock::lock;
use celeriac_protocol::{Value, from_value, to_value};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::checkpoints::{CheckpointError, is_within_step, misuse};

/// A total or another small value that is stored with a loop's cursor. [`Each::state`](crate::Each::state) creates it.
#[derive(Debug)]
pub struct LoopState<V>(Arc<Mutex<Slot<V>>>);

#[derive(Debug)]
struct Slot<V> {
    name: String,
    value: V,
    /// Alive while the loop is within an item.
    item: Weak<()>,
}

impl<V> LoopState<V> {
    /// The value. From the loop's first `next` on, it has the changes of earlier runs.
    pub fn get(&self) -> V
    where
        V: Clone,
    {
        lock(&self.0).value.clone()
    }

    /// Changes the value: `total.update(|total| *total += price)?`. It is locked meanwhile, so `change` must not call `get`.
    ///
    /// # Errors
    /// Inside a step, or outside the items of its loop. A later run would lack that change.
    pub fn update<R>(&self, change: impl FnOnce(&mut V) -> R) -> Result<R, CheckpointError> {
        let Slot { name, value, item } = &mut *lock(&self.0);
        if is_within_step() {
            let rule = "a step cannot change its state, because a later run skips the step; return a value";
            Err(misuse(name, rule))
        } else if item.strong_count() == 0 {
            Err(misuse(name, "its state can change only within its items"))
        } else {
            Ok(change(value))
        }
    }
}

/// What a loop needs of its state, whose type it does not know.
pub(super) trait AnyState: Send {
    fn snapshot(&self) -> Result<Value, CheckpointError>;
    fn restore(&mut self, value: Value) -> Result<(), CheckpointError>;
    fn allow_changes(&mut self, item: Weak<()>);
}

pub(super) type SharedState = Arc<Mutex<dyn AnyState>>;

pub(super) fn share<V>(name: &str, value: V) -> (LoopState<V>, SharedState)
where
    V: Serialize + DeserializeOwned + Send + 'static,
{
    let slot = Arc::new(Mutex::new(Slot { name: name.to_owned(), value, item: Weak::new() }));
    (LoopState(slot.clone()), slot)
}

impl<V: Serialize + DeserializeOwned + Send> AnyState for Slot<V> {
    fn snapshot(&self) -> Result<Value, CheckpointError> {
        to_value(&self.value)
            .map_err(|error| misuse(&self.name, format!("its state cannot be stored: {error}")))
    }

    fn restore(&mut self, value: Value) -> Result<(), CheckpointError> {
        self.value = from_value(value)
            .map_err(|error| misuse(&self.name, format!("its state cannot be read: {error}")))?;
        Ok(())
    }

    fn allow_changes(&mut self, item: Weak<()>) {
        self.item = item;
    }
}
