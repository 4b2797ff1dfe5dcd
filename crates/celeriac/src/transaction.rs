//! Sends tasks in a transaction of the program, where PostgreSQL is the broker.

mod driver;
mod error;

use std::sync::Arc;

use celeriac_broker::commit::Batch;
use celeriac_broker::transaction::unsupported;
use celeriac_postgres::Outcomes;
use celeriac_worker::{Call, SendError};

pub(crate) use self::driver::Joined;
pub use self::driver::Transaction;
pub use self::error::TransactionError;
use crate::input::CanStart;
use crate::testing::Sent;
use crate::testing::commits::{Commits, Effect};
use crate::workflow::start::result_of;
use crate::workflow::{Ending, IntoWorkflow};
use crate::{App, AsyncResult, TaskCall};

impl App {
    /// Like [`send`](Self::send), but the task exists only if the transaction commits. That has to be in the broker's
    /// database. Wait for the result only after the commit.
    ///
    /// | driver | `transaction` |
    /// |---|---|
    /// | sqlx | [`celeriac::sqlx!(&mut tx)`](crate::sqlx!) |
    /// | tokio-postgres | `&tx` |
    /// | deadpool-postgres | `&*tx` |
    /// | any other | your own [`Transaction`] |
    ///
    /// ```no_run
    /// # #[celeriac::task]
    /// # async fn send_receipt(order: i64) {}
    /// # async fn example(app: celeriac::App, mut client: tokio_postgres::Client) -> anyhow::Result<()> {
    /// let tx = client.transaction().await?;
    /// tx.execute("UPDATE orders SET is_paid = true WHERE id = 7", &[]).await?;
    /// app.send_in(&tx, send_receipt::new(7)).await?;
    /// tx.commit().await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// If the future is dropped, the transaction may or may not have the task. A [`TestApp`](crate::testing::TestApp)
    /// [follows the transaction](crate::testing#transactions) too.
    ///
    /// # Errors
    /// After [`TransactionError::Statement`], roll back. After any other, the transaction is as it was.
    #[rustfmt::skip] // The compiler quotes the next line, with its comment, for a wrong argument.
    pub async fn send_in<T>( // Pass `my_task::new(..)`. For a chain, group or chord, call `app.start_in(..)` instead.
        &self,
        transaction: impl Transaction,
        call: TaskCall<T>,
    ) -> Result<AsyncResult<T>, TransactionError> {
        let mut transaction = Joined(transaction);
        self.ensure_joins(&mut transaction).await?;
        let (id, call, result) = self.prepare_call(call).await?;
        self.store_in(&mut transaction, vec![(id, call)], &Batch::default()).await?;
        Ok(result)
    }

    /// Like [`start`](Self::start), in a transaction as for [`send_in`](Self::send_in). The transaction gets all first
    /// tasks of the workflow, or none.
    ///
    /// # Errors
    /// Those of `send_in`.
    pub async fn start_in<W: IntoWorkflow>(
        &self,
        transaction: impl Transaction,
        workflow: W,
    ) -> Result<<W::Ending as Ending>::Result<W::Item>, TransactionError>
    where
        W::Input: CanStart,
    {
        let mut transaction = Joined(transaction);
        self.ensure_joins(&mut transaction).await?;
        let (calls, writes, results) = self.open_workflow(workflow).await?;
        self.store_in(&mut transaction, calls, &writes).await?;
        Ok(result_of::<W>(results)?)
    }

    /// Checks that the broker can send in a transaction. A `TestApp` checks instead that the transaction is open and
    /// may write.
    pub(crate) async fn ensure_joins(
        &self,
        transaction: &mut Joined<impl Transaction>,
    ) -> Result<(), TransactionError> {
        if self.producer().is_for_tests() {
            return Ok(celeriac_postgres::examine_transaction(transaction).await?);
        }
        match self.transport() {
            broker if broker.quirks().joins_transactions => Ok(()),
            broker => Err(SendError::Broker(unsupported(broker.name())).into()),
        }
    }

    async fn store_in(
        &self,
        transaction: &mut Joined<impl Transaction>,
        calls: Vec<(String, Call)>,
        writes: &Batch,
    ) -> Result<(), TransactionError> {
        if !self.producer().is_for_tests() {
            return self.producer().send_in(transaction, calls, writes).await;
        }
        let (mut sent, mut sends) = (Vec::new(), Vec::new());
        for (id, call) in calls {
            let (message, address, send) = self.producer().postpone_in_test(id, call)?;
            sent.push((Sent::new(&message, &address, self.producer().now()), address));
            sends.push(send);
        }
        let action = Box::pin(async move {
            for send in sends {
                send.await?;
            }
            Ok(())
        });
        self.at_commit_in_test(transaction, Effect { sent, action }).await
    }

    /// Has a `TestApp` bring an effect about when the transaction commits.
    pub(crate) async fn at_commit_in_test(
        &self,
        transaction: &mut Joined<impl Transaction>,
        effect: Effect,
    ) -> Result<(), TransactionError> {
        let state = self.registry().state::<Arc<Outcomes>>().zip(self.registry().state::<Arc<Commits>>());
        let Some((outcomes, commits)) = state else { return Ok(effect.action.await?) };
        match outcomes.id_of(transaction).await? {
            Ok(id) => {
                let outcomes = outcomes.clone();
                commits.hold(Arc::new(move |ids| outcomes.ended(ids)), id, effect);
            }
            Err(reason) => {
                tracing::warn!(
                    "The TestApp cannot learn how the transaction ends, so it acts at once: {reason}"
                );
                commits.apply(effect).await?;
            }
        }
        Ok(())
    }
}
