//! Stores messages in the open transaction of a caller.
//!
//! An error would abort that transaction. So statements that cannot fail come first, and show whether the insert can succeed.
//! One statement inserts all messages, so a caller that stops waiting has all of them or none.

mod commits;
mod destination;
mod insert;
mod routes;
mod statement;

use std::sync::{Arc, Mutex};

use celeriac_broker::Error;
use celeriac_broker::transaction::{CallerTransaction, JoinError};

use self::commits::Commits;
use self::destination::{Database, Destination};
use crate::life::Life;
use crate::link::Link;
use crate::lock::lock;
use crate::row::Outgoing;
use crate::server::Server;

/// What a connection keeps for the transactions of its callers.
pub(crate) struct Transactions {
    /// Where the connection leads. A caller may hold a pooler's last connection, so it should not wait for another.
    database: Mutex<Option<Database>>,
    commits: Commits,
}

impl Transactions {
    /// Call it on the transport's runtime.
    pub fn new(server: Arc<Server>, life: Arc<Life>) -> Self {
        Transactions { database: Mutex::default(), commits: Commits::start(server, life) }
    }

    pub async fn publish(
        &self,
        link: &Link,
        transaction: &mut dyn CallerTransaction,
        mut messages: Vec<Outgoing>,
    ) -> Result<(), JoinError> {
        if messages.iter().any(|one| one.exchange.contains('\0') || one.routing_key.contains('\0')) {
            let reason = "its exchange or routing key has a null character".to_owned();
            return Err(Error::NotAccepted(reason).into());
        }
        let schema = &link.target.schema;
        let destination = Destination::of(transaction, schema).await?;
        // The server may have restarted since the last question.
        if lock(&self.database).as_ref() != Some(&destination.database) {
            let own = Database::of(link).await?;
            *lock(&self.database) = Some(own.clone());
            destination.ensure_is(&own)?;
        }
        let id = destination.transaction_id(schema)?;
        if destination.keeps_snapshot {
            messages = routes::routed(link, messages).await?;
            routes::ensure_priorities(link, transaction, &messages).await?;
        } else {
            routes::ensure_exchanges(schema, transaction, &messages).await?;
        }
        let queues = insert::run(transaction, schema, &messages).await?;
        self.commits.watch(id, queues);
        Ok(())
    }
}

/// Checks what needs no broker: that this is a transaction, and that it may write.
///
/// # Errors
/// When it is not, or does not answer.
pub async fn examine_transaction(transaction: &mut dyn CallerTransaction) -> Result<(), JoinError> {
    destination::ensure_writes(transaction).await
}
