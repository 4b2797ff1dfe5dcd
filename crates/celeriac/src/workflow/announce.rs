//! Announces the results of a workflow to a store in the broker's database, so that their status is not unknown.

use std::time::Duration;

use celeriac_broker::commit::Batch;
use serde_json::json;

use crate::App;
use crate::lineage::Lineage;

/// The least lifetime of an announcement. It is that of an open chord, because the earlier steps may wait for long.
const LIFETIME: Duration = Duration::from_hours(30 * 24);

impl App {
    /// Identifies the database that has both the broker and the results, if there is one.
    pub(crate) fn shared_database(&self) -> Option<&str> {
        let of_store = self.result_store().database()?;
        (self.transport().database()? == of_store).then_some(of_store)
    }

    /// The write `expect` (`sql/results/writes.sql`) for each final task that is sent later, and stores its result.
    pub(super) fn announcements(&self, results: &[Lineage]) -> Batch {
        let mut writes = Batch::default();
        let expires = self.config().result_expires.filter(|time| !time.is_zero());
        let expires = expires.map(|time| time.max(LIFETIME).as_secs());
        for lineage in results.iter().filter(|_| self.shared_database().is_some()) {
            let Some((last, before)) = lineage.steps.split_last() else { continue };
            let follows_steps = lineage.earlier.as_ref().is_some_and(|earlier| !earlier.steps.is_empty());
            if !last.is_ignored && (follows_steps || !before.is_empty() || !last.header.is_empty()) {
                let id = last.id.replace('\0', "\x1a"); // as in the rows of messages
                let facts =
                    json!({"write": "expect", "id": id, "expires": expires, "envelope": 0, "body": 0});
                writes.push(&facts.to_string(), &[], &[]);
            }
        }
        writes
    }
}
