//! Tables and routines that are installed together and have one version, such as those of the broker.

mod grants;

use tokio_postgres::types::Type;

pub use self::grants::SchemaState;
use crate::fault::Fault;
use crate::schema::Schema;
use crate::session::Session;

/// One version of them in one schema.
pub struct Installation {
    /// Where they are.
    pub schema: Schema,
    /// The statement that installs them, or does nothing if they are there.
    pub statement: String,
    /// The version that it installs.
    pub version: i32,
    /// The table that has a row for each installed version.
    pub version_table: &'static str,
}

impl Installation {
    /// Puts the parts in place of the lines `@include NAME` of a script.
    pub fn expand(script: &str, parts: &[(&str, &str)]) -> String {
        let include = |script: String, (name, part): &(&str, &str)| {
            script.replace(&format!("@include {name}\n"), &format!("{part}\n"))
        };
        parts.iter().fold(script.to_owned(), include)
    }

    /// Installs them unless they are there, and returns the version that they had.
    ///
    /// # Errors
    /// [`Fault::Refused`] if the role may not, and as [`installed`](Self::installed).
    pub async fn install(&self, session: &Session) -> Result<Option<i32>, Fault> {
        let version = self.installed(session).await?;
        if version.is_none() {
            session.client.batch_execute(&self.statement).await?;
        }
        Ok(version)
    }

    /// The version that is installed.
    ///
    /// # Errors
    /// [`Fault::Invalid`] if it is too new.
    pub async fn installed(&self, session: &Session) -> Result<Option<i32>, Fault> {
        let table = self.schema.apply(&format!("@schema@.{}", self.version_table));
        let exists = "SELECT WHERE to_regclass($1) IS NOT NULL";
        if session.client.query_typed_opt(exists, &[(&table, Type::TEXT)]).await?.is_none() {
            return Ok(None);
        }
        let newest = format!("SELECT number, oldest_client FROM {table} ORDER BY number DESC LIMIT 1");
        let Some(row) = session.client.query_typed_opt(&newest, &[]).await? else { return Ok(None) };
        let (number, oldest_client): (i32, i32) = (row.try_get(0)?, row.try_get(1)?);
        if oldest_client > self.version {
            return Err(Fault::Invalid(format!(
                "its schema {} has version {number}, which is too new for this celeriac with version {}; upgrade celeriac",
                self.schema.name(),
                self.version
            )));
        }
        Ok(Some(number))
    }
}
