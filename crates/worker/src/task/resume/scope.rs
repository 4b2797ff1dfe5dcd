//! The checkpoints of a resumable task, or those inside one item of a loop. It warns if a run does not get back to the
//! *place* where the last one stopped, or to an item that was begun: work may then be missing.

use std::collections::{BTreeMap, HashSet};
use std::sync::Weak;

use celeriac_protocol::{Map, Value, repr};
use serde::{Deserialize, Serialize};

use super::warnings::Warnings;

/// The most items that keep their inner checkpoints although the source has not returned them again.
const MAX_BEGUN: usize = 10;

/// The maps are by the names of steps and loops. `python/celeriac/resumable/record.py` has the same format.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct Scope {
    /// The values of finished steps, the keys of the last finished items of loops, and the loops that have ended.
    pub steps: Map,
    pub cursors: Map,
    pub loops: Map,
    pub place: Option<String>,
    /// The kind of a loop's cursor, such as `"token"` for `Pages`, unless that is the key of an item.
    #[serde(default, skip_serializing_if = "Map::is_empty")]
    pub orders: Map,
    /// The small values, such as totals, of a loop and of those around it, outermost first.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub states: BTreeMap<String, Vec<Value>>,
    /// The scopes of a loop's items that are begun and not finished.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub inner: BTreeMap<String, Vec<Scope>>,
    /// In the scope of an item: the item's key, and the `states` of its loop at its start.
    #[serde(default)]
    pub item: Value,
    #[serde(default)]
    before: Vec<Value>,
    /// Only Python uses these two. They are kept because a Python worker may continue the task.
    #[serde(default, skip_serializing_if = "Value::is_null")]
    handlers: Value,
    #[serde(default, skip_serializing_if = "Value::is_null")]
    rows: Value,

    /// The names that this run has used.
    #[serde(skip)]
    pub names: HashSet<String>,
    /// Alive while one of its loops is open.
    #[serde(skip)]
    pub open_loop: Weak<()>,
    /// Where the last run stopped, until this one gets there.
    #[serde(skip)]
    awaited: Option<String>,
    /// Whether this run has entered this scope.
    #[serde(skip)]
    is_entered: bool,
}

impl Scope {
    pub(super) fn enter(&mut self) {
        (self.is_entered, self.awaited) = (true, self.place.clone());
    }

    /// Notes that a step or loop begins. `place` stays until this run is back where the last one stopped.
    pub(super) fn reach(&mut self, name: &str) {
        if self.awaited.as_deref().is_none_or(|awaited| awaited == name) {
            (self.awaited, self.place) = (None, Some(name.to_owned()));
        }
    }

    /// Notes that a step or loop has done new work. That should happen only once the run is back at its place.
    pub(super) fn on_progress(&mut self, name: &str, warnings: &Warnings) {
        if let Some(awaited) = self.awaited.take() {
            warnings.add(format!(
                "runs '{name}' before '{awaited}', where its last run stopped; work may be missing"
            ));
            self.place = Some(name.to_owned());
        }
    }

    pub(super) fn on_end(&self, warnings: &Warnings) {
        if let Some(awaited) = &self.awaited {
            warnings
                .add(format!("has not reached '{awaited}', where its last run stopped; work may be missing"));
        }
        self.inner.values().flatten().for_each(|item| item.on_end(warnings));
    }

    pub(super) fn has_begun(&self, name: &str) -> bool {
        let has_cursor = self.cursors.get(name).is_some_and(|cursor| !cursor.is_null());
        has_cursor || self.loops.get(name).is_some() || self.inner.contains_key(name)
    }

    /// The scope of a loop's current item. It is the last of that loop's begun items.
    pub(super) fn of_item(&mut self, name: &str, item: &Value, warnings: &Warnings) -> &mut Scope {
        let begun = self.inner.entry(name.to_owned()).or_default();
        if !begun.last().is_some_and(|last| last.is_entered) {
            let before = self.states.get(name).cloned().unwrap_or_default();
            let found = begun.iter().position(|one| one.item == *item).map(|index| begun.remove(index));
            if let (None, Some(other)) = (&found, begun.last()) {
                other.warn_of_item(name, warnings);
            }
            // A begun item continues only if the loop's states are as at its start. Otherwise its inner loops would
            // restore states that lack the items in between. The states are also compared as text, because NaN differs
            // from itself.
            let fits = |found: &Scope| {
                found.states.is_empty()
                    || found.before == before
                    || format!("{:?}", found.before) == format!("{before:?}")
            };
            let mut scope = Scope { item: item.clone(), ..found.filter(fits).unwrap_or_default() };
            scope.before = before;
            scope.enter();
            begun.drain(..begun.len().saturating_sub(MAX_BEGUN));
            begun.push(scope);
        }
        let last = begun.len() - 1;
        &mut begun[last]
    }

    pub(super) fn finish_item(&mut self, name: &str, warnings: &Warnings) {
        let Some(begun) = self.inner.get_mut(name) else { return };
        if let Some(item) = begun.pop_if(|last| last.is_entered) {
            item.on_end(warnings);
        }
        if begun.is_empty() {
            self.inner.remove(name);
        }
    }

    pub(super) fn finish_loop(&mut self, name: &str, warnings: &Warnings) {
        self.loops.insert(name.to_owned(), true);
        for item in self.inner.remove(name).unwrap_or_default() {
            item.warn_of_item(name, warnings);
        }
    }

    pub(super) fn discard_loop(&mut self, name: &str) {
        self.cursors.remove(name);
        self.orders.remove(name);
        self.states.remove(name);
        self.inner.remove(name);
    }

    fn warn_of_item(&self, name: &str, warnings: &Warnings) {
        let item = repr::value(&self.item);
        warnings.add(format!(
            "does not continue '{name}' with the begun item {item:.100}; its work may be missing or repeat"
        ));
    }
}
