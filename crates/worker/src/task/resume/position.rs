//! How far a loop of a resumable task has come. `Each` and `Pages` share this. The loop's *source* is the app's
//! function that fetches items after the *cursor*. Its *state* is a small value, such as a total. Both cursor and state
//! are stored in a *scope*, which has the checkpoints of one nesting *level*: the task, or an item of an outer loop.
//! The *record* holds all scopes. The flag of `checkpoints.change` says whether a change of it is progress.
//!
//! A loop's `next` calls `advance`, fetches by `argument`, and then calls `enter` for an item or `finish` at the end.

use std::fmt;
use std::sync::{Arc, Weak};

use celeriac_broker::lock::lock;
use celeriac_protocol::{Value, from_value, to_value};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::checkpoints::{CheckpointError, Point, misuse};
use super::level::Level;
use super::loop_state::{LoopState, SharedState, share};

/// It has no `Drop`, which would make every loop borrow its task up to the end of the block.
pub(super) struct Position<'a> {
    level: Result<Level<'a>, CheckpointError>,
    pub name: String,
    /// The kind of the cursor: `"token"` for `Pages`, and `None` for the keys of `Each`. A later run needs the same.
    order: Option<&'static str>,
    /// Where it continues after the current item. Null at its start, and after an item that is known to be the last.
    pub cursor: Value,
    /// The key or token by which a later run recognizes the current item.
    item: Option<Value>,
    /// The states of the loops around it, and then its own.
    states: Vec<SharedState>,
    has_own_state: bool,
    has_started: bool,
    /// The scope holds a `Weak` of this, to see whether the loop is open. `None` after its end.
    open: Option<Arc<()>>,
}

impl<'a> Position<'a> {
    pub(super) fn new(
        level: Result<Level<'a>, CheckpointError>,
        name: &str,
        order: Option<&'static str>,
    ) -> Self {
        let (level, (cursor, open)) = match level.clone().and_then(|level| open(level, name)) {
            Ok(opened) => (level, opened),
            Err(error) => (Err(error), (Value::Null, None)),
        };
        let (name, states) =
            (name.to_owned(), level.as_ref().map(|level| level.states.to_vec()).unwrap_or_default());
        Position {
            level,
            name,
            order,
            cursor,
            item: None,
            states,
            has_own_state: false,
            has_started: false,
            open,
        }
    }

    pub(super) fn add_state<V>(&mut self, first: V) -> Result<LoopState<V>, CheckpointError>
    where
        V: Serialize + DeserializeOwned + Send + 'static,
    {
        if self.has_started || std::mem::replace(&mut self.has_own_state, true) {
            let rule = "a loop gets one state, before its first item; use a tuple or a struct";
            return Err(misuse(&self.name, rule));
        }
        let (state, shared) = share(&self.name, first);
        self.states.push(shared);
        Ok(state)
    }

    /// The level of the current item.
    pub(super) fn inside(&self) -> Result<Level<'_>, CheckpointError> {
        let level = self.level.as_ref().map_err(Clone::clone)?;
        let item = self.item.as_ref().ok_or_else(|| misuse(&self.name, "the loop has no current item"))?;
        let within = Some((level, &*self.name, item));
        Ok(Level { checkpoints: level.checkpoints, within, states: &self.states })
    }

    /// Counts the current item as finished. Returns the loop's level, unless it has ended.
    pub(super) async fn advance<K: Serialize + DeserializeOwned>(
        &mut self,
    ) -> Result<Option<Level<'a>>, CheckpointError> {
        let level = self.level.clone()?;
        if !self.has_started {
            self.start::<K>(level)?;
        }
        if self.item.is_some() {
            self.finish_item(level)?;
            if self.cursor.is_null() {
                self.finish(level).await?;
                level.check_size(&self.name, &Value::Null)?; // no cursor is left to add to the record's size
            }
        }
        if self.open.is_none() {
            return Ok(None);
        }
        level.checkpoints.checkpoint(Point::Before).await.map(|()| Some(level))
    }

    /// The cursor, as the argument for the source.
    pub(super) fn argument<K: DeserializeOwned>(
        &self,
        level: Level<'_>,
    ) -> Result<Option<K>, CheckpointError> {
        level.check_size(&self.name, &self.cursor)?;
        from_value(self.cursor.clone()).map_err(|error| misuse(&self.name, error))
    }

    pub(super) fn enter(&mut self, level: Level<'_>, item: Value, cursor: Value) {
        level.with_scope(|scope| {
            // An earlier run may have stored checkpoints inside this item. `of_item` takes them up even if unused.
            if scope.inner.contains_key(&self.name) {
                scope.of_item(&self.name, &item, &level.checkpoints.warnings);
            }
        });
        (self.item, self.cursor) = (Some(item), cursor);
        if let (Some(state), Some(open)) = (self.own_state(), &self.open) {
            lock(state).allow_changes(Arc::downgrade(open)); // the state may change while this `Weak` lives
        }
    }

    pub(super) async fn finish(&mut self, level: Level<'_>) -> Result<(), CheckpointError> {
        let checkpoints = level.checkpoints;
        self.open = None;
        checkpoints
            .change(false, |record| level.scope(record).finish_loop(&self.name, &checkpoints.warnings));
        // The end of an inner loop would cost a write for each outer item.
        if level.within.is_none() { checkpoints.checkpoint(Point::After).await } else { Ok(()) }
    }

    /// The cursor cannot be trusted, so a retry starts the loop anew.
    pub(super) fn discard(&mut self, level: Level<'_>, error: CheckpointError) -> CheckpointError {
        level.checkpoints.change(false, |record| level.scope(record).discard_loop(&self.name));
        self.level = Err(error.clone());
        error
    }

    pub(super) fn describe(&self, kind: &str, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct(kind).field("name", &self.name).field("last", &self.cursor).finish_non_exhaustive()
    }

    /// Restores the stored states, and refuses a loop whose code has changed. The first run reads its states back too, so that
    /// it shows a type which cannot be read.
    fn start<K: Serialize + DeserializeOwned>(&mut self, level: Level<'_>) -> Result<(), CheckpointError> {
        let (name, first) = (&*self.name, self.snapshot()?);
        let (order, states) = level.with_scope(|scope| {
            if !scope.has_begun(name) {
                scope.discard_loop(name);
                if let Some(order) = self.order {
                    scope.orders.insert(name.to_owned(), order);
                }
                if !first.is_empty() {
                    scope.states.insert(name.to_owned(), first);
                }
            }
            // `inner` has the begun items. Python or the store may spell a key, such as a UUID, otherwise than `K`.
            for begun in scope.inner.get_mut(name).into_iter().flatten() {
                if let Ok(Ok(item)) = from_value::<K>(begun.item.clone()).map(|key| to_value(&key)) {
                    begun.item = item;
                }
            }
            (scope.orders.get(name).cloned(), scope.states.get(name).cloned().unwrap_or_default())
        });
        let has_other_order = self.open.is_some() && order != self.order.map(Value::from);
        if has_other_order || states.len() != self.states.len() {
            let change = if has_other_order { "its kind of source" } else { "whether it has a state" };
            let advice = "finish the task with the earlier code, or rename the loop to start it anew";
            return Err(misuse(name, format!("the loop has changed {change} since it began; {advice}")));
        }
        self.states.iter().zip(states).try_for_each(|(state, value)| lock(state).restore(value))?;
        self.has_started = true;
        Ok(())
    }

    fn finish_item(&mut self, level: Level<'_>) -> Result<(), CheckpointError> {
        // The item may have ignored the error of an inner step or loop.
        level.checkpoints.unless_stopped()?;
        let (name, states, warnings) = (&self.name, self.snapshot()?, &level.checkpoints.warnings);
        level.checkpoints.change(true, |record| {
            let scope = level.advance(name, record); // notes progress here and in the outer scopes
            scope.finish_item(name, warnings);
            scope.cursors.insert(name.clone(), self.cursor.clone());
            if let Some(stored) = scope.states.get_mut(name) {
                *stored = states;
            }
            // In the same change, because a null cursor alone means the start.
            if self.cursor.is_null() {
                scope.finish_loop(name, warnings);
            }
            // The record names the last loop and cursor, which monitors show.
            name.clone_into(record.step.get_or_insert_default());
            record.newer_cursor = Some(self.cursor.clone());
        });
        self.item = None;
        if let Some(state) = self.own_state() {
            lock(state).allow_changes(Weak::new()); // a dead `Weak` forbids changes between items
        }
        Ok(())
    }

    fn own_state(&self) -> Option<&SharedState> {
        self.states.last().filter(|_| self.has_own_state)
    }

    fn snapshot(&self) -> Result<Vec<Value>, CheckpointError> {
        self.states.iter().map(|state| lock(state).snapshot()).collect()
    }
}

/// Reserves the loop's name. Returns its stored cursor or null, and the value for `Position::open`, which is `None` if
/// an earlier run has finished the loop.
fn open(level: Level<'_>, name: &str) -> Result<(Value, Option<Arc<()>>), CheckpointError> {
    let opened = level.begin(name, |scope| {
        let open = scope.loops.get(name).is_none().then(Arc::default); // `loops` has those that have ended
        scope.open_loop = open.as_ref().map(Arc::downgrade).unwrap_or_default();
        (scope.cursors.get(name).cloned().unwrap_or_default(), open)
    })?;
    if level.checkpoints.runs_step() {
        return Err(misuse(name, "a loop cannot run beside a step"));
    }
    Ok(opened)
}
