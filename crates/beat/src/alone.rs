//! Stands in for the ledger while the broker refuses to elect a leader. It publishes the message of each change, stores
//! no row, and is never lost.

use std::sync::Arc;

use async_trait::async_trait;
use celeriac_broker::ledger::{Change, Ledger};
use celeriac_broker::{Connection, Error};
use futures_util::future::{join_all, pending};

pub(crate) struct Unshared(Arc<dyn Connection>);

impl Unshared {
    pub(crate) fn open(connection: Arc<dyn Connection>) -> Box<dyn Ledger> {
        Box::new(Unshared(connection))
    }
}

#[async_trait]
impl Ledger for Unshared {
    async fn commit(&self, changes: Vec<Change>) -> Vec<Result<(), Error>> {
        let publish = async |change: Change| match change.message {
            Some((address, message)) => self.0.publish(&address, message).await.map(drop),
            None => Ok(()),
        };
        join_all(changes.into_iter().map(publish)).await
    }

    async fn confirm(&self) -> Result<(), Error> {
        Ok(())
    }

    async fn wanted(&self) {
        pending().await
    }

    async fn lost(&self) -> Error {
        pending().await
    }

    async fn release(&self) {}
}
