//! What the writes in a caller's transaction need of its role, which may have only the permissions to send.

use celeriac_broker::commit::Batch;
use celeriac_postgres_client::MAY_STORE;
use serde::Deserialize;

/// Like `may_send.sql`, it cannot fail.
const MAY_REVOKE: &str =
    "CASE WHEN has_schema_privilege(CAST(to_regnamespace('@schema@') AS oid), 'USAGE') THEN
    has_table_privilege(to_regclass('@schema@.pending_revoke'), 'INSERT')
    AND has_function_privilege(to_regproc('@schema@.write'), 'EXECUTE')
END IS TRUE";

/// The kinds of a batch's writes (`sql/results/writes.sql`).
pub(super) struct Kinds(Vec<Facts>);

#[derive(Deserialize)]
struct Facts {
    write: Option<String>,
}

impl Kinds {
    pub(super) fn of(writes: &Batch) -> Self {
        // Facts that cannot be read count as those of any other write.
        Kinds(serde_json::from_str(&writes.facts()).unwrap_or_else(|_| vec![Facts { write: None }]))
    }

    /// An SQL expression for whether the role may make these writes.
    pub(super) fn permission(&self) -> &'static str {
        if self.0.is_empty() {
            "true"
        } else if self.are_all("revoke") {
            MAY_REVOKE
        } else {
            MAY_STORE
        }
    }

    /// Whether the tasks run without them too.
    pub(super) fn are_optional(&self) -> bool {
        self.are_all("expect")
    }

    fn are_all(&self, kind: &str) -> bool {
        self.0.iter().all(|facts| facts.write.as_deref() == Some(kind))
    }
}
