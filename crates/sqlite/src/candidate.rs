//! A *candidate* polls for the lease of a [ledger](celeriac_broker::ledger::polled) under a random *token*, and writes
//! to the ledger while it holds the lease. Each of its calls is one transaction on the SQLite file.

use std::sync::Arc;

use async_trait::async_trait;
use celeriac_broker::Error;
use celeriac_broker::ledger::polled::{Attempt, Candidate, Lease};
use celeriac_broker::ledger::{Change, Purpose};
use uuid::Uuid;

use crate::engine::DatabaseHandle;
use crate::store::{EncodedMessage, Transaction};
use crate::transaction_error::TransactionError;

pub(crate) struct SqliteCandidate {
    engine: Arc<DatabaseHandle>,
    name: Arc<str>,
    /// Whether the ledger is deleted after an hour without a holder, as that of an election is.
    expires: bool,
    token: Arc<str>,
}

impl SqliteCandidate {
    pub(crate) fn new(engine: Arc<DatabaseHandle>, name: &str, purpose: Purpose) -> Self {
        let (expires, token) = (purpose == Purpose::Election, Uuid::new_v4().to_string().into());
        SqliteCandidate { engine, name: name.into(), expires, token }
    }

    /// Calls `act` in a transaction with the lease, the ledger's name and the token, and stores a changed lease.
    async fn with_lease<T: Send + 'static>(
        &self,
        act: impl Fn(&mut Transaction<'_>, &mut Lease, &str, &str) -> Result<T, TransactionError> + Send + 'static,
    ) -> Result<T, Error> {
        let (name, expires, token) = (self.name.clone(), self.expires, self.token.clone());
        let job = move |tx: &mut Transaction<'_>| {
            let before = tx.ledger_lease(&name)?;
            let mut lease = before.clone();
            let answer = act(tx, &mut lease, &name, &token)?;
            if lease != before {
                tx.set_ledger_lease(&name, expires, &lease)?;
            }
            Ok(answer)
        };
        self.engine.run(job).await
    }
}

#[async_trait]
impl Candidate for SqliteCandidate {
    async fn take(&self) -> Result<Attempt, Error> {
        let taking = self.with_lease(|tx, lease, name, token| match lease.take(token, tx.now) {
            // `Lease::take` returns no rows, so the ledger's keys and values are read here.
            Attempt::Taken(_) => {
                tx.delete_unused_ledgers()?;
                Ok(Attempt::Taken(tx.ledger_rows(name)?))
            }
            waiting => Ok(waiting),
        });
        taking.await
    }

    async fn renew(&self) -> Result<bool, Error> {
        self.with_lease(|tx, lease, _, token| Ok(lease.renew(token, tx.now)?)).await
    }

    async fn commit(&self, change: Change) -> Result<(), Error> {
        let Change { key, value, message } = change;
        let message = message.map(|(address, message)| EncodedMessage::new(address, message)).transpose()?;
        let committing = self.with_lease(move |tx, lease, name, token| {
            lease.check(token)?;
            message.as_ref().map(|message| tx.publish(message)).transpose()?;
            Ok(tx.set_ledger_row(name, &key, value.as_deref())?)
        });
        committing.await
    }

    async fn leave(&self) -> Result<(), Error> {
        let leaving = self.with_lease(|_, lease, _, token| {
            lease.leave(token);
            Ok(())
        });
        leaving.await
    }
}
