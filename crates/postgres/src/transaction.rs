//! Stores messages in the open transaction of a caller.
//!
//! An error would abort that transaction. So statements that cannot fail come first, and show whether the insert can succeed.
//! One statement inserts all messages, so a caller that stops waiting has all of them or none.

mod commits;
mod destination;
mod identity;
mod revoke;
mod statement;
mod writes;

use std::sync::{Arc, OnceLock};

use celeriac_broker::Error;
use celeriac_broker::commit::Batch;
use celeriac_broker::transaction::{CallerTransaction, JoinError, Joining};
use serde::Deserialize;

use self::commits::Commits;
use self::destination::Destination;
pub(crate) use self::destination::STARTED;
use self::identity::Identity;
pub use self::revoke::revoke_write;
pub(crate) use self::statement::ask;
use self::statement::no_transaction;
use self::writes::Kinds;
use crate::row::{self, Outgoing, ensure_fits};
use crate::server::{IO, Server};

/// Stores the messages. `Destination::of` has given the transaction an id before. If there is none now, the connection
/// commits each statement by itself, so this stores nothing and answers with `null`.
const SEND: &str = "CASE WHEN pg_current_xact_id_if_assigned() IS NULL THEN 'null' ELSE @schema@.send_in($1::text, $2::bytea) END";

/// A transaction is watched for its queues. One that only revokes has this one, so that its commit is followed up too.
const NO_QUEUE: &str = "celeriac.revoke";

/// The answer of the function `send_in`. `Missing` names an exchange that does not exist. `Unseen` names one that has
/// no queue for a message, in a transaction whose snapshot may be too old to show that queue.
#[derive(Deserialize)]
#[serde(untagged)]
enum Sent {
    Stored { transaction: String, queues: Vec<String> },
    Missing { missing: String },
    Unseen { unseen: String },
}

/// What a transport keeps for the transactions of its callers.
pub(crate) struct Transactions {
    server: Arc<Server>,
    /// Finds out which database the broker is in.
    identity: Identity,
    /// Wakes workers once a caller's transaction has committed.
    commits: OnceLock<Commits>,
}

impl Transactions {
    pub(crate) fn new(server: Arc<Server>) -> Self {
        Transactions { identity: Identity::new(server.clone()), server, commits: OnceLock::new() }
    }

    pub(crate) async fn publish(
        &self,
        transaction: &mut dyn CallerTransaction,
        tasks: &[Joining],
        writes: &Batch,
    ) -> Result<(), JoinError> {
        let (schema, order) = (self.server.target.schema(), self.server.target.order);
        let mut messages = Vec::new();
        for Joining { address, message, declared } in tasks {
            let outgoing = Outgoing::new(address, message.clone(), order)?;
            // The transaction declares nothing, so each message carries its exchange's bindings.
            messages.push(declared.iter().fold(outgoing, Outgoing::carrying));
        }
        ensure_fits(messages.iter().map(Outgoing::size).sum::<usize>() + writes.size())?;
        let (rows, kinds) = (row::batch(&messages)?, Kinds::of(writes));

        // The caller's connection must lead to the broker's database. The broker is asked first, because its first
        // connection installs the schema, which the check of the caller's permissions needs.
        let known = self.identity.known_or_asked().await?;
        let destination = Destination::of(transaction, schema, kinds.permission()).await?;
        // A database is identified by its server's start time. So after a mismatch, ask again in case of a restart.
        let broker =
            if known.as_ref() == Some(&destination.database) { known } else { self.identity.ask().await? };
        destination.ensure_can_send(broker.as_ref(), &self.server.target)?;
        if !kinds.are_optional() {
            destination.ensure_may_write()?;
        }

        let mut batch = if destination.may_write { writes.clone() } else { Batch::default() };
        batch.append(&rows);
        let (facts, bytes) = (batch.facts(), batch.bytes());
        let sent: Option<Sent> = ask(transaction, &schema.apply(SEND), &facts, bytes).await?;
        match sent.ok_or_else(no_transaction)? {
            Sent::Missing { missing } => Err(Error::NotFound(format!("exchange {missing}")).into()),
            Sent::Unseen { unseen } => Err(JoinError::OldSnapshot(unseen)),
            Sent::Stored { transaction, mut queues } => {
                queues.extend(tasks.is_empty().then(|| NO_QUEUE.to_owned()));
                if let Ok(runtime) = IO.handle() {
                    self.commits
                        .get_or_init(|| Commits::start(self.server.clone(), runtime))
                        .watch(transaction, queues);
                }
                Ok(())
            }
        }
    }
}

/// Checks what needs no broker: that this is a transaction, and that it may write.
///
/// # Errors
/// When it is not, or does not answer.
pub async fn examine_transaction(transaction: &mut dyn CallerTransaction) -> Result<(), JoinError> {
    destination::ensure_writes(transaction).await
}
