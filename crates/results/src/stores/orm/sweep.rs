//! Deletes expired rows in passing, a few at a time.

use std::sync::Mutex;
use std::time::{Duration, Instant};

use celeriac_broker::lock::lock;
use celeriac_postgres_client::Fault;

use super::session::Session;
use super::tables::Name;

const INTERVAL: Duration = Duration::from_secs(60);
const BATCH: u64 = 1000;

/// When the last sweep began; `None` if the next one is due.
#[derive(Default)]
pub(super) struct Sweep(Mutex<Option<Instant>>);

impl Sweep {
    /// If a sweep is due, deletes rows that meet `condition`: SQL in which the row is called `stored`. Call it outside
    /// of a transaction, because a failure is only logged, but would abort the transaction.
    pub(super) async fn run(&self, session: &Session, tables: &[&Name], condition: &str) {
        if !self.begin() {
            return;
        }
        for table in tables {
            let statement = format!(
                "DELETE FROM {table} WHERE id IN
                 (SELECT id FROM {table} AS stored WHERE {condition} LIMIT {BATCH} FOR UPDATE SKIP LOCKED)"
            );
            match session.client().execute_typed(&statement, &[]).await {
                // A full batch may have left rows, so the next sweep is due at once.
                Ok(BATCH) => *lock(&self.0) = None,
                Ok(_) => {}
                Err(error) => {
                    tracing::warn!("Cannot delete the expired rows of {table}: {}", Fault::from(error))
                }
            }
        }
    }

    fn begin(&self) -> bool {
        let mut last = lock(&self.0);
        let is_due = last.is_none_or(|last| last.elapsed() >= INTERVAL);
        if is_due {
            *last = Some(Instant::now());
        }
        is_due
    }
}
