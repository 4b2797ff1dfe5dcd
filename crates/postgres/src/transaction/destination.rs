//! Checks a caller's connection before a send: it must lead to the broker's database, and have an open transaction that may write.

use celeriac_broker::Error;
use celeriac_broker::transaction::{CallerTransaction, JoinError};
use celeriac_postgres_client::{MAY_SEND, Schema};
use serde::Deserialize;

use super::statement::{ask, no_transaction};
use crate::link::{Link, Target, column};

/// The server's start time as a text that no setting changes. It tells a server from its clones, which share its system
/// identifier.
pub(crate) const STARTED: &str =
    "to_char(pg_postmaster_start_time() AT TIME ZONE 'UTC', 'YYYY-MM-DD HH24:MI:SS.US')";

/// One database of one running server.
#[derive(Debug, Clone, PartialEq, Deserialize)]
pub(super) struct Database {
    name: String,
    server_started: String,
}

impl Database {
    pub(super) async fn of(link: &Link) -> Result<Self, Error> {
        let row = link.row(&format!("SELECT current_database()::text, {STARTED}"), &[]).await?;
        Ok(Database { name: column(&row, 0)?, server_started: column(&row, 1)? })
    }
}

/// Where a caller's connection leads, and what it may do there.
#[derive(Deserialize)]
pub(super) struct Destination {
    pub database: Database,
    role: String,
    is_read_only: bool,
    may_send: bool,
    /// Whether the role may make the writes that go with the messages.
    pub may_write: bool,
    /// `None` on a replica, which cannot assign one.
    transaction_id: Option<String>,
}

impl Destination {
    /// Examines the caller's connection. This gives its transaction an id. If the next statement finds no id, the
    /// connection commits each statement by itself, and has no open transaction.
    pub(super) async fn of(
        transaction: &mut dyn CallerTransaction,
        schema: &Schema,
        may_write: &str,
    ) -> Result<Self, JoinError> {
        Self::with_rights(transaction, &schema.apply(MAY_SEND), &schema.apply(may_write)).await
    }

    /// `may_send` and `may_write` are SQL expressions for whether the role has those permissions.
    async fn with_rights(
        transaction: &mut dyn CallerTransaction,
        may_send: &str,
        may_write: &str,
    ) -> Result<Self, JoinError> {
        let facts = format!(
            "json_build_object(
                'database', json_build_object('name', current_database(), 'server_started', {STARTED}),
                'role', current_user,
                'is_read_only', current_setting('transaction_read_only') = 'on',
                'may_send', {may_send},
                'may_write', {may_write},
                'transaction_id', CASE WHEN NOT pg_is_in_recovery() THEN pg_current_xact_id()::text END)"
        );
        ask(transaction, &facts, /* $1 */ "", /* $2 */ &[]).await
    }

    /// Checks that this is the broker's database, and that the role may send there. `broker` is `None` until the
    /// broker's own connection has answered. Until then, any database with the right name and schema is accepted.
    pub(super) fn ensure_can_send(
        &self,
        broker: Option<&Database>,
        target: &Target,
    ) -> Result<(), JoinError> {
        let (Database { name, server_started }, role, schema) =
            (&self.database, &self.role, target.schema().name());
        let wanted = broker.map(|broker| &*broker.name).or(target.address.text("dbname")).unwrap_or(name);
        let is_primary = self.transaction_id.is_some();
        let reason = if is_primary && name != wanted {
            format!("it is in the database {name}, and the broker is in {wanted}")
        } else if is_primary && broker.is_some_and(|broker| broker.server_started != *server_started) {
            format!("it is in the database {name} of another server than the broker's")
        } else {
            self.ensure_writable()?;
            match broker {
                _ if self.may_send => return Ok(()),
                None => format!("the broker has not answered, and it cannot use the schema {schema}"),
                Some(_) => format!(
                    "its role {role} may not use the broker's schema {schema}; \
                     `celeriac postgres migrate --sql --role {role}` prints what an administrator has to run"
                ),
            }
        };
        Err(JoinError::Unsuitable(reason))
    }

    pub(super) fn ensure_may_write(&self) -> Result<(), JoinError> {
        if self.may_write {
            return Ok(());
        }
        let role = &self.role;
        Err(JoinError::Unsuitable(format!(
            "its role {role} may send tasks, but not open a chord or revoke; \
             `celeriac postgres migrate --sql --role {role}` prints what an administrator has to run"
        )))
    }

    fn ensure_writable(&self) -> Result<(), JoinError> {
        match self.transaction_id {
            None => Err(JoinError::Unsuitable("it is on a replica".to_owned())),
            Some(_) if self.is_read_only => Err(JoinError::Unsuitable("it is read-only".to_owned())),
            Some(_) => Ok(()),
        }
    }
}

/// Checks that this is an open transaction that may write, in any database.
pub(super) async fn ensure_writes(transaction: &mut dyn CallerTransaction) -> Result<(), JoinError> {
    Destination::with_rights(transaction, /* may_send */ "true", /* may_write */ "true")
        .await?
        .ensure_writable()?;
    let is_same = ask(transaction, "to_json(pg_current_xact_id_if_assigned() IS NOT NULL)", "", &[]).await?;
    if is_same { Ok(()) } else { Err(no_transaction()) }
}
