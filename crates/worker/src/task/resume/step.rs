//! Steps, and the rules for the names and the size of checkpoints.

use std::sync::Arc;

use celeriac_protocol::codec::{Serializer, encode};
use celeriac_protocol::{Value, from_value, to_value};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::checkpoints::{CheckpointError, Checkpoints, misuse};
use super::record::Record;
use crate::base::lock::lock;

/// The most steps and loops of a task, and the most bytes of their names and values.
const MAX_NAMES: usize = 1000;
const MAX_SIZE: usize = 256 << 10;

tokio::task_local!(static WITHIN_STEP: ());

/// Frees the name of a step that has failed or is cancelled, because the task may try it again.
struct Taken<'a> {
    checkpoints: &'a Checkpoints,
    name: &'a str,
}

impl Drop for Taken<'_> {
    fn drop(&mut self) {
        let state = &mut *lock(&self.checkpoints.state);
        if state.record.steps.get(self.name).is_none() {
            state.names.remove(self.name);
        }
    }
}

impl Checkpoints {
    pub(crate) async fn step<T: Serialize + DeserializeOwned, E>(
        &self,
        name: &str,
        work: impl Future<Output = Result<T, E>>,
    ) -> Result<Result<T, E>, CheckpointError> {
        let read = |value| from_value(value).map(Ok).map_err(|error| misuse(name, error));
        if let Some(value) = self.begin(name, |record| record.steps.get(name).cloned())? {
            return read(value);
        }
        let _taken = Taken { checkpoints: self, name };
        self.checkpoint(false).await?;
        let _busy = self.busy.clone();
        let value = match WITHIN_STEP.scope((), work).await {
            Ok(value) => to_value(&value).map_err(|error| misuse(name, error))?,
            Err(error) => return Ok(Err(error)),
        };
        self.check_size(name, &value)?;
        self.change(true, |record| {
            record.steps.insert(name.to_owned(), value.clone());
            record.step = Some(name.to_owned());
        });
        self.checkpoint(true).await?;
        read(value)
    }

    pub(crate) fn idempotency_key(&self, name: &str) -> String {
        format!("{}:{name}", lock(&self.state).record.key)
    }

    pub(crate) async fn start_over(&self) -> Result<(), CheckpointError> {
        self.unless_stopped()?;
        self.change(false, |record| *record = Record::new(&self.call, None));
        if !self.save(false).await && !lock(&self.state).is_closed {
            return Err(CheckpointError(
                "cannot discard the checkpoints while the result store fails".to_owned(),
            ));
        }
        lock(&self.state).is_closed = true;
        Ok(())
    }

    /// Returns the cursor or null, and what the loop holds while it is open. One that has ended before gets nothing.
    pub(super) fn begin_loop(&self, name: &str) -> Result<(Value, Option<Arc<()>>), CheckpointError> {
        let begun = self.begin(name, |record| {
            let cursor = record.cursors.get(name).cloned().unwrap_or(Value::Null);
            (cursor, record.loops.get(name).is_none().then(|| self.looping.clone()))
        })?;
        if Arc::strong_count(&self.busy) > 1 {
            Err(misuse(name, "a loop cannot run beside a step"))
        } else {
            Ok(begun)
        }
    }

    /// Takes a name, and reads what earlier runs have stored.
    fn begin<T>(&self, name: &str, read: impl FnOnce(&Record) -> T) -> Result<T, CheckpointError> {
        self.unless_stopped()?;
        // A later run skips the outer one, and so could not tell which names that has taken.
        if Arc::strong_count(&self.looping) > 1 || WITHIN_STEP.try_with(|()| ()).is_ok() {
            return Err(misuse(name, "steps and loops cannot be nested; drop a loop that is left early"));
        }
        let state = &mut *lock(&self.state);
        if state.names.len() >= MAX_NAMES {
            return Err(misuse(
                name,
                format!("a task has at most {MAX_NAMES} steps and loops; use each for items"),
            ));
        }
        match state.names.insert(name.to_owned()) {
            true => Ok(read(&state.record)),
            false => Err(misuse(name, "the name is used twice")),
        }
    }

    pub(super) fn check_size(&self, name: &str, added: &Value) -> Result<(), CheckpointError> {
        let all = to_value(&(&lock(&self.state).record, name, added)).map_err(|error| misuse(name, error))?;
        match encode(&all, Serializer::Json, None).map_err(|error| misuse(name, error))?.data.len() {
            ..=MAX_SIZE => Ok(()),
            _ => Err(misuse(
                name,
                format!("the checkpoints exceed {MAX_SIZE} bytes; keep large data elsewhere"),
            )),
        }
    }
}
