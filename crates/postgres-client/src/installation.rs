//! The tables and routines of the broker and the limit store. They are installed together, and have one version.

mod grants;
mod scripts;

use std::sync::atomic::{AtomicBool, Ordering};

use tokio_postgres::types::Type;

pub use self::grants::SchemaState;
pub use self::scripts::{MAY_SEND, MAY_STORE, constants};
use crate::fault::Fault;
use crate::schema::Schema;
use crate::session::Session;

/// The installation in one schema.
pub struct Installation {
    pub schema: Schema,
    /// Whether this process has found the schema installed. If it is missing later, the database may be in the middle
    /// of a restore from a dump, which installing would disturb.
    was_seen: AtomicBool,
    is_installing: AtomicBool,
}

/// Why the schema is checked or installed.
#[derive(Clone, Copy, PartialEq)]
pub enum Occasion {
    /// A process connects. It changes nothing that could disturb others in the database.
    Start,
    /// A user runs `celeriac postgres migrate`.
    Command,
}

#[derive(Clone, Copy)]
pub struct Found {
    /// 0 if it is not installed.
    pub version: i32,
    /// Whether it has to be installed or migrated.
    pub is_outdated: bool,
}

impl Installation {
    pub fn new(schema: Schema) -> Self {
        Installation { schema, was_seen: AtomicBool::new(false), is_installing: AtomicBool::new(false) }
    }

    /// The version that this client installs.
    pub fn version() -> &'static str {
        constants().find(|(name, _)| *name == "version").map_or("", |(_, number)| number)
    }

    /// Installs or migrates the schema if necessary, and returns its state before that.
    ///
    /// # Errors
    /// As [`look`](Self::look), and [`Fault::Unavailable`] while others keep its tables locked.
    pub async fn install(&self, session: &Session, occasion: Occasion) -> Result<Found, Fault> {
        let found = self.look(session, occasion).await?;
        self.is_installing.store(found.is_outdated, Ordering::Relaxed);
        if found.is_outdated {
            let installed = session.client.batch_execute(&self.schema.apply(&scripts::INSTALL)).await;
            self.is_installing.store(false, Ordering::Relaxed);
            installed?;
        }
        self.was_seen.store(true, Ordering::Relaxed);
        Ok(found)
    }

    /// Whether the server is at work on [`install`](Self::install).
    pub fn is_installing(&self) -> bool {
        self.is_installing.load(Ordering::Relaxed)
    }

    /// Checks the schema by `sql/state.sql`, whose row has what to do, the reason, and the installed version.
    ///
    /// # Errors
    /// [`Fault::Invalid`] if it needs an operator, and [`Fault::Unavailable`] if a restore may be under way.
    pub async fn look(&self, session: &Session, occasion: Occasion) -> Result<Found, Fault> {
        let (was_seen, is_asked) = (self.was_seen.load(Ordering::Relaxed), occasion == Occasion::Command);
        let sql = self.schema.statement(&scripts::STATE);
        let row =
            session.client.query_typed_one(&sql, &[(&was_seen, Type::BOOL), (&is_asked, Type::BOOL)]).await?;
        match row.try_get(0)? {
            "refuse" => Err(Fault::Invalid(row.try_get(1)?)),
            "wait" => Err(Fault::Unavailable(row.try_get(1)?)),
            step => Ok(Found { version: row.try_get(2)?, is_outdated: step == "install" }),
        }
    }
}
