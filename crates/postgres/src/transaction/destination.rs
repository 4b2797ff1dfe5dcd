//! Where a caller's connection leads, and what it may do there.

use celeriac_broker::Error;
use celeriac_broker::transaction::{CallerTransaction, JoinError};
use serde::Deserialize;

use super::statement::{ask, no_transaction};
use crate::link::{Link, column};
use crate::schema::Schema;

/// Clones share their system identifier, but not this time. No setting changes its text.
const STARTED: &str = "to_char(pg_postmaster_start_time() AT TIME ZONE 'UTC', 'YYYY-MM-DD HH24:MI:SS.US')";

/// Whether the role has what the function `send` needs in the schema `$1`. It reads no table of the catalog, because an old
/// snapshot would hide a new schema there.
const MAY_SEND: &str = "CASE WHEN has_schema_privilege(to_regnamespace($1::text), 'USAGE') THEN
    has_table_privilege(to_regclass($1::text || '.message'), 'INSERT')
    AND (SELECT bool_and(has_table_privilege(to_regclass($1::text || name), 'SELECT'))
        FROM unnest('{.queue, .exchange, .binding, .revocation}'::text[]) AS name)
    AND (SELECT bool_and(has_function_privilege(to_regproc($1::text || name), 'EXECUTE'))
        FROM unnest('{.send, .route, .is_revoked}'::text[]) AS name)
    END IS TRUE";

/// One database of one running server.
#[derive(Debug, Clone, PartialEq, Deserialize)]
pub(super) struct Database {
    name: String,
    server_started: String,
}

impl Database {
    pub async fn of(link: &Link) -> Result<Self, Error> {
        let row = link.row(&format!("SELECT current_database()::text, {STARTED}"), &[]).await?;
        Ok(Database { name: column(&row, 0)?, server_started: column(&row, 1)? })
    }
}

#[derive(Deserialize)]
pub(super) struct Destination {
    pub database: Database,
    /// Whether later statements see only what the first one saw.
    pub keeps_snapshot: bool,
    role: String,
    is_read_only: bool,
    may_send: bool,
    /// A replica has none.
    transaction_id: Option<String>,
}

impl Destination {
    /// The transaction has an id afterwards, by which the next statement knows that it is in the same one.
    pub async fn of(transaction: &mut dyn CallerTransaction, schema: &Schema) -> Result<Self, JoinError> {
        Self::with_rights(transaction, &schema.apply("@schema@"), MAY_SEND).await
    }

    async fn with_rights(
        transaction: &mut dyn CallerTransaction,
        schema: &str,
        may_send: &str,
    ) -> Result<Self, JoinError> {
        let facts = format!(
            "json_build_object(
                'database', json_build_object('name', current_database(), 'server_started', {STARTED}),
                'keeps_snapshot', current_setting('transaction_isolation') IN ('repeatable read', 'serializable'),
                'role', current_user,
                'is_read_only', current_setting('transaction_read_only') = 'on',
                'may_send', {may_send},
                'transaction_id', CASE WHEN NOT pg_is_in_recovery() THEN pg_current_xact_id()::text END)"
        );
        ask(transaction, &facts, schema, &[]).await
    }

    pub fn ensure_is(&self, broker: &Database) -> Result<(), JoinError> {
        let Database { name, server_started } = &self.database;
        let reason = if self.transaction_id.is_none() {
            return Err(replica());
        } else if *name != broker.name {
            format!("it is in the database {name}, and the broker is in {}", broker.name)
        } else if *server_started != broker.server_started {
            format!("it is in the database {name} of another server than the broker's")
        } else {
            return Ok(());
        };
        Err(JoinError::Unsuitable(reason))
    }

    /// The id of the transaction, if that can send.
    pub fn transaction_id(&self, schema: &Schema) -> Result<String, JoinError> {
        let id = self.writable_id()?;
        if !self.may_send {
            let (role, schema) = (&self.role, schema.name());
            return Err(JoinError::Unsuitable(format!(
                "its role {role} may not use the broker's schema {schema}; \
                 `celeriac postgres migrate --sql --role {role}` prints what an administrator has to run"
            )));
        }
        Ok(id.to_owned())
    }

    fn writable_id(&self) -> Result<&str, JoinError> {
        let id = self.transaction_id.as_deref().ok_or_else(replica)?;
        if self.is_read_only { Err(JoinError::Unsuitable("it is read-only".to_owned())) } else { Ok(id) }
    }
}

/// Checks that this is an open transaction that may write, in any database.
pub(super) async fn ensure_writes(transaction: &mut dyn CallerTransaction) -> Result<(), JoinError> {
    Destination::with_rights(transaction, "", "true").await?.writable_id()?;
    let is_same = ask(transaction, "to_json(pg_current_xact_id_if_assigned() IS NOT NULL)", "", &[]).await?;
    if is_same { Ok(()) } else { Err(no_transaction()) }
}

fn replica() -> JoinError {
    JoinError::Unsuitable("it is on a replica".to_owned())
}
