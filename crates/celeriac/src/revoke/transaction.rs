//! Revokes in a transaction of the program, where PostgreSQL is the broker.

use std::time::Duration;

use celeriac_broker::commit::Batch;
use celeriac_broker::{Address, Error};
use celeriac_protocol::control::{self, Request};
use celeriac_protocol::{Map, Value};
use celeriac_worker::SendError;
use celeriac_worker::control::revoke_note;

use crate::control::revoke_lifetime;
use crate::testing::commits::Effect;
use crate::transaction::Joined;
use crate::{App, Transaction, TransactionError};

impl App {
    /// Like [`revoke`](Self::revoke), but only if the transaction commits. That has to be in the broker's database, as for
    /// [`send_in`](Self::send_in). It locks nothing, so no worker waits for the transaction.
    ///
    /// From the commit on, no task that a worker takes from a queue runs. Workers hear of it a moment later, as of any revoke.
    /// Until then they may start a task that they have prefetched.
    ///
    /// ```no_run
    /// # async fn example(app: celeriac::App, mut client: tokio_postgres::Client) -> anyhow::Result<()> {
    /// let tx = client.transaction().await?;
    /// let order = tx.query_one("DELETE FROM orders WHERE id = 7 RETURNING workflow", &[]).await?;
    /// app.revoke_in(&tx, order.get(0)).await?;
    /// tx.commit().await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// Those of `send_in`, and [`TransactionError::Unsuitable`] if remote control has a second broker.
    pub async fn revoke_in(&self, transaction: impl Transaction, id: &str) -> Result<(), TransactionError> {
        let mut transaction = Joined(transaction);
        self.ensure_joins(&mut transaction).await?;
        if self.producer().is_for_tests() {
            let (control, id) = (self.control(), id.to_owned());
            let action = Box::pin(async move {
                control.revoke([id]).await.map(drop).map_err(|error| SendError::Encode(error.to_string()))
            });
            return self.at_commit_in_test(&mut transaction, Effect { sent: Vec::new(), action }).await;
        }
        if self.config().celeriac_control_url.as_ref().is_some_and(|url| !url.is_empty()) {
            let reason = "a revoke cannot reach the broker of celeriac_control_url from it";
            return Err(TransactionError::Unsuitable(reason.to_owned()));
        }
        let write = self.revoke_write(id).map_err(SendError::Broker)?;
        self.producer().send_in(&mut transaction, Vec::new(), &write).await
    }

    fn revoke_write(&self, id: &str) -> Result<Batch, Error> {
        let settings = &self.settings().control;
        let arguments = [("task_id", Value::List(vec![id.into()])), ("terminate", false.into())];
        let request = Request {
            method: "revoke".to_owned(),
            arguments: Map::from_iter(arguments),
            destination: None,
            pattern: None,
            matcher: None,
            ticket: None,
            reply_to: None,
        };
        let request = settings.request(request, /* no expiry */ Duration::ZERO).map_err(Error::unfit)?;
        let note = revoke_note(self.producer(), settings, &request);
        let address = Address::exchange(control::exchange(&settings.namespace), "");
        let lifetime = Some(revoke_lifetime(self.settings())).filter(|lifetime| !lifetime.is_zero());
        celeriac_postgres::revoke_write(id, lifetime.unwrap_or(Duration::MAX), (&address, request), note)
    }
}
