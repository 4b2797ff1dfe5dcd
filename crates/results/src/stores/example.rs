//! The shortest store that passes the conformance suite: a model for new ones. A map stands in for its database.
//!
//! A real store runs blocking I/O in `tokio::task::spawn_blocking`. Its tests get a folder
//! from `celeriac_testkit::TempDir::new()`, whose `path()` exists until it is dropped. This crate depends on both, and on
//! `uuid` and `tracing`.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::SystemTime;

use async_trait::async_trait;
use celeriac_protocol::{State, TaskMeta};

use crate::{Error, ReplyTo, ResultStore, Settings, can_replace};

/// Keeps results in a table, by the id of their task. An id may be any text.
pub(super) struct ExampleStore {
    settings: Settings,
    table: Arc<Mutex<Table>>,
    is_closed: AtomicBool,
}

type Table = HashMap<String, Row>;

struct Row {
    /// The name of the state, for `can_replace`. `data` has it too, but `accept_content` may forbid decoding that.
    state: String,
    data: Vec<u8>,
    expires: Option<SystemTime>,
}

impl ExampleStore {
    /// Locks the table, and deletes the row of this task if it has expired.
    fn table_for(&self, id: &str) -> Result<MutexGuard<'_, Table>, Error> {
        if self.is_closed.load(Ordering::Relaxed) {
            return Err(Error::closed(self.display_url()));
        }
        let mut table = self.table.lock().map_err(|error| Error::unavailable(self.display_url(), error))?;
        if table.get(id).and_then(|row| row.expires).is_some_and(|expires| expires <= SystemTime::now()) {
            table.remove(id);
        }
        Ok(table)
    }
}

#[async_trait]
impl ResultStore for ExampleStore {
    fn name(&self) -> &'static str {
        "example"
    }

    async fn store(&self, meta: &TaskMeta, _: Option<&ReplyTo>) -> Result<(), Error> {
        let data = self.settings.encode(meta)?.to_vec();
        let expires = self.settings.expires().and_then(|lifetime| SystemTime::now().checked_add(lifetime));
        let mut table = self.table_for(&meta.id)?;
        if table.get(&meta.id).is_none_or(|row| can_replace(&State::from_name(&row.state), &meta.state)) {
            table.insert(meta.id.clone(), Row { state: meta.state.name().to_owned(), data, expires });
        }
        Ok(())
    }

    async fn fetch(&self, id: &str) -> Result<TaskMeta, Error> {
        match self.table_for(id)?.get(id) {
            Some(row) => self.settings.decode(id, row.data.clone()),
            None => Ok(TaskMeta::pending(id)),
        }
    }

    async fn forget(&self, id: &str) -> Result<(), Error> {
        self.table_for(id)?.remove(id);
        Ok(())
    }

    async fn close(&self) {
        self.is_closed.store(true, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::conformance::{Fixture, Stores};

    struct ExampleFixture;

    #[async_trait]
    impl Fixture for ExampleFixture {
        async fn open(&self, settings: Settings) -> Stores {
            let table = Arc::default();
            let open = || {
                let (settings, table) = (settings.clone(), Arc::clone(&table));
                Arc::new(ExampleStore { settings, table, is_closed: AtomicBool::new(false) })
            };
            Stores { caller: open(), worker: open() }
        }
    }

    crate::suite!(ExampleFixture);
}
