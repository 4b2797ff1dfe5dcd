//! Finds the *sources*, or subscribed queues, that have messages or were deleted. A *session* may have a thousand, so
//! neither takes a query for each.

use super::Transaction;
use crate::lease::Source;
use crate::session_state::Session;

impl Transaction<'_> {
    /// The source with the lowest queue id from `first` on that `has_room` and has a message which nobody holds.
    pub(super) fn next_ready<'s>(
        &self,
        session: &'s Session,
        mut first: i64,
        has_room: impl Fn(&Source) -> bool,
    ) -> rusqlite::Result<Option<&'s Source>> {
        let sql = "SELECT queue_id FROM kombu_message INDEXED BY celeriac_by_due \
                   WHERE queue_id >= ?1 AND visible = 1 ORDER BY queue_id LIMIT 1";
        while let Some((&id, source)) = session.sources.range(first..).find(|(_, source)| has_room(source)) {
            match self.row(sql, [id], |row| row.get(0))? {
                Some(ready) if ready == id => return Ok(Some(source)),
                Some(ready) => first = ready,
                None => break,
            }
        }
        Ok(None)
    }

    /// The ids of the deleted queues among the sources of the session `id`.
    pub(super) fn deleted_sources(&self, id: u64, session: &Session) -> rusqlite::Result<Vec<i64>> {
        // A queue is deleted with its consumers.
        let sql = "SELECT count(*) FROM celeriac_consumer WHERE owner = ?1 AND session = ?2";
        let consumers: Option<i64> = self.row(sql, [self.owner, id.cast_signed()], |row| row.get(0))?;
        let mut deleted = Vec::new();
        if consumers != Some(session.sources.len() as i64) {
            for &queue_id in session.sources.keys() {
                if !self.exists("SELECT 1 FROM kombu_queue WHERE id = ?1", [queue_id])? {
                    deleted.push(queue_id);
                }
            }
        }
        Ok(deleted)
    }
}
