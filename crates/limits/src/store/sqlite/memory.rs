//! The store of a program's test, and of the broker `memory://`. It follows tokio's clock, and answers at once.

use std::sync::Mutex;

use async_trait::async_trait;
use celeriac_broker::lock::lock;
use rusqlite::Connection;
use tokio::time::Instant;

use super::{exchange, list, schema};
use crate::exchange::{Exchange, Reply};
use crate::listing::{Listing, Query};
use crate::store::backend::{Backend, Error, Sender};

const URL: &str = "memory://";

pub(in crate::store) struct InMemory {
    epoch: Instant,
    connection: Mutex<Connection>,
}

impl InMemory {
    pub(in crate::store) fn new() -> Result<Self, Error> {
        let open = || {
            let connection = Connection::open_in_memory()?;
            schema::install(&connection)?;
            rusqlite::Result::<_>::Ok(connection)
        };
        let connection = open().map_err(|error| Error::new(URL, error.to_string()))?;
        Ok(InMemory { epoch: Instant::now(), connection: Mutex::new(connection) })
    }

    fn with<T>(&self, work: impl FnOnce(&mut Connection, f64) -> rusqlite::Result<T>) -> Result<T, Error> {
        let mut connection = lock(&self.connection);
        work(&mut connection, self.epoch.elapsed().as_secs_f64())
            .map_err(|error| Error::new(URL, error.to_string()))
    }
}

#[async_trait]
impl Backend for InMemory {
    fn display_url(&self) -> &str {
        URL
    }

    async fn exchange(&self, sender: Sender, request: Exchange) -> Result<Reply, Error> {
        self.with(|connection, wall| exchange::run(connection, &|| wall, &sender, request))
    }

    async fn list(&self, query: Query) -> Result<Listing, Error> {
        self.with(|connection, wall| list::run(connection, wall, &query))
    }

    /// Adoption lets machines share one name for their broker. This store serves a single process, so it needs none.
    async fn adopted(&self, _: &str) -> Result<Option<String>, Error> {
        Ok(None)
    }

    async fn adopt(&self, _: &str, _: &str) -> Result<(), Error> {
        Ok(())
    }
}
