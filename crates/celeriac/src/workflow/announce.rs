//! Announces the results of a workflow to a store in the broker's database, so that their status is not unknown.

use celeriac_broker::commit::Batch;
use serde_json::json;

use crate::App;
use crate::lineage::Lineage;

impl App {
    /// Identifies the database that has both the broker and the results, if there is one.
    pub(crate) fn shared_database(&self) -> Option<&str> {
        let of_store = self.result_store().database()?;
        (self.transport().database()? == of_store).then_some(of_store)
    }

    /// The write `expect` (`sql/results/writes.sql`) for each final task that is sent later, and stores its result.
    ///
    /// The app may use an id of its own again. A worker that wrote its row would wait until a caller's transaction ends.
    pub(super) fn announcements(&self, results: &[Lineage], is_in_transaction: bool) -> Batch {
        let mut writes = Batch::default();
        let expires = self.config().result_expires.filter(|time| !time.is_zero()).map(|time| time.as_secs());
        for lineage in results.iter().filter(|_| self.shared_database().is_some()) {
            let Some((last, before)) = lineage.steps.split_last() else { continue };
            let follows_steps = lineage.earlier.as_ref().is_some_and(|earlier| !earlier.steps.is_empty());
            let is_left_out = last.is_ignored || (is_in_transaction && last.has_own_id);
            if !is_left_out && (follows_steps || !before.is_empty() || !last.header.is_empty()) {
                let id = last.id.replace('\0', "\x1a"); // as in the rows of messages
                let details = json!({"task": last.task}).to_string();
                let facts = json!({"write": "expect", "id": id, "expires": expires, "envelope": details.len(), "body": 0});
                writes.push(&facts.to_string(), details.as_bytes(), &[]);
            }
        }
        writes
    }
}
