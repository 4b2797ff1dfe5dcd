//! Reads the failed tasks that a result store in the broker's database keeps in its rows.

use std::vec;

use celeriac_broker::parts::{FailedRecord, TaskRecords};
use celeriac_broker::{Connection, Error};

use super::task::FailedTask;

/// How many rows are fetched at a time.
const PAGE: usize = 100;

/// The rows that a reader goes through after the queue. Their tasks come without bodies, except for `One`.
#[derive(Debug, Clone, Copy)]
pub enum Rows<'a> {
    Newest(u32),
    Of(&'a [String]),
    One(&'a String),
}

impl Rows<'_> {
    pub const ALL: Self = Rows::Newest(u32::MAX);
}

pub(super) fn records(connection: &dyn Connection) -> Option<&dyn TaskRecords> {
    connection.rows().map(|rows| rows.records())
}

/// The rows of one moment, so that a reader which retries them does not come to the failures of its own retries.
#[derive(Default)]
pub(super) struct RowCursor {
    ids: vec::IntoIter<String>,
    page: vec::IntoIter<FailedRecord>,
    has_bodies: bool,
}

impl RowCursor {
    pub(super) async fn open(records: &dyn TaskRecords, rows: Rows<'_>) -> Result<Self, Error> {
        let (among, newest) = match rows {
            Rows::Newest(count) => (None, count),
            Rows::Of(ids) => (Some(ids), u32::MAX),
            Rows::One(id) => (Some(std::slice::from_ref(id)), 1),
        };
        let ids = records.failed_ids(among, newest).await?.into_iter();
        Ok(RowCursor { ids, has_bodies: matches!(rows, Rows::One(_)), ..RowCursor::default() })
    }

    pub(super) fn left(&self) -> u64 {
        (self.ids.len() + self.page.len()) as u64
    }

    pub(super) async fn next(&mut self, records: &dyn TaskRecords) -> Result<Option<FailedTask>, Error> {
        loop {
            if let Some(task) = self.page.find_map(FailedTask::of_row) {
                return Ok(Some(task));
            }
            let ids = Vec::from_iter(self.ids.by_ref().take(PAGE));
            if ids.is_empty() {
                return Ok(None);
            }
            self.page = records.failed(&ids, self.has_bodies).await?.into_iter();
        }
    }
}
