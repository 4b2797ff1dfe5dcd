//! The nesting level of a step or a loop of a resumable task. Each level has a *scope* in the stored record: the
//! checkpoints of the task itself, or those inside one item of a loop. It enforces the rules for their names and size.

use celeriac_broker::lock::lock;
use celeriac_protocol::codec::{Serializer, encode};
use celeriac_protocol::{Value, to_value};

use super::checkpoints::{CheckpointError, Checkpoints, is_within_step, misuse};
use super::loop_state::SharedState;
use super::record::Record;
use super::scope::Scope;

/// The most steps and loops of a task or an item, and the most bytes of all names and values.
const MAX_NAMES: usize = 1000;
const MAX_SIZE: usize = 256 << 10;

/// The task itself, or the current item of a loop.
#[derive(Clone, Copy)]
pub(crate) struct Level<'a> {
    pub(super) checkpoints: &'a Checkpoints,
    /// For an item: the level that has its loop, the loop's name, and the item's key. `None` for the task itself.
    pub(super) within: Option<(&'a Level<'a>, &'a str, &'a Value)>,
    /// The states, such as totals, that the loops around it store with their checkpoints, outermost first.
    pub(super) states: &'a [SharedState],
}

impl<'a> Level<'a> {
    pub(crate) fn top(checkpoints: &'a Checkpoints) -> Self {
        Level { checkpoints, within: None, states: &[] }
    }

    pub(super) fn scope<'r>(&self, record: &'r mut Record) -> &'r mut Scope {
        match self.within {
            Some((outer, name, item)) => outer.scope(record).of_item(name, item, &self.checkpoints.warnings),
            None => &mut record.scope,
        }
    }

    /// For reading, and for changes that need no write of their own.
    pub(super) fn with_scope<T>(&self, visit: impl FnOnce(&mut Scope) -> T) -> T {
        visit(self.scope(&mut lock(&self.checkpoints.state).record))
    }

    /// Begins a step or a loop: reserves its name in the scope, and lets `read` get what earlier runs have stored.
    pub(super) fn begin<T>(
        &self,
        name: &str,
        read: impl FnOnce(&mut Scope) -> T,
    ) -> Result<T, CheckpointError> {
        self.checkpoints.unless_stopped()?;
        // A later run skips a finished step, and so could not tell which names were used inside it.
        if is_within_step() {
            return Err(misuse(name, "steps and loops cannot be nested in a step"));
        }
        self.with_scope(|scope| {
            if scope.open_loop.strong_count() > 0 {
                let rule = "steps and loops cannot be nested except through the open loop's item(), nor run beside it";
                return Err(misuse(name, format!("{rule}; drop a loop that is left early")));
            }
            if scope.names.len() >= MAX_NAMES {
                return Err(misuse(name, format!("a task has at most {MAX_NAMES} steps and loops; use each for items")));
            }
            if !scope.names.insert(name.to_owned()) {
                return Err(misuse(name, "the name is used twice"));
            }
            scope.reach(name); // lets `scope.rs` warn if this run misses the step where the last one stopped
            Ok(read(scope))
        })
    }

    /// Notes a finished step or item as progress, in its scope and in those of the loops around it. Returns its scope.
    pub(super) fn advance<'r>(&self, name: &str, record: &'r mut Record) -> &'r mut Scope {
        if let Some((outer, name, _)) = self.within {
            outer.advance(name, record);
        }
        let scope = self.scope(record);
        scope.on_progress(name, &self.checkpoints.warnings);
        scope
    }

    pub(super) fn check_size(&self, name: &str, added: &Value) -> Result<(), CheckpointError> {
        let all = to_value(&(&lock(&self.checkpoints.state).record.scope, name, added))
            .map_err(|error| misuse(name, error))?;
        if encode(&all, Serializer::Json, None).map_err(|error| misuse(name, error))?.data.len() > MAX_SIZE {
            let reason = format!("the checkpoints exceed {MAX_SIZE} bytes; keep large data elsewhere");
            return Err(misuse(name, reason));
        }
        Ok(())
    }
}
