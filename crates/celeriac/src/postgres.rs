//! Installs and checks celeriac's schema in PostgreSQL, which has the broker, the results and the limits.
//!
//! A program's first connection installs or migrates it too. These calls are for a deploy that does so as a step of its own,
//! or with another role. A program's [command line](crate::cli) has them as `postgres migrate` and `postgres check`.
//!
//! ```no_run
//! use celeriac::postgres::{Schema, SchemaState};
//!
//! # async fn example() -> anyhow::Result<()> {
//! let schema = Schema::new("postgresql://shop@localhost/shop")?;
//! println!("{}", schema.migrate().await?);
//! assert!(matches!(schema.check().await?, SchemaState::Ready(_)));
//! # Ok(())
//! # }
//! ```

use std::time::Duration;

use celeriac_broker::url::{sanitize, split};
use celeriac_broker::{Error, Transport};
use celeriac_postgres::admin::{self, Admin};
pub use celeriac_postgres::admin::{Migration, SchemaState};
use celeriac_postgres::{DESCRIPTION, PostgresTransport};

use crate::{App, ConfigError};

/// A migration of another process may keep the schema locked for 20 s.
const CHECK_TIMEOUT: Duration = Duration::from_secs(30);

/// The schema that a URL names.
#[derive(Debug, Clone)]
pub struct Schema(PostgresTransport);

impl Schema {
    /// Takes the URL of a broker, a result store or a limit store. It does not connect.
    ///
    /// # Errors
    /// When the URL is invalid, or a list of several.
    pub fn new(url: &str) -> Result<Self, ConfigError> {
        if split(url).len() > 1 {
            let reason = "it has several URLs; name one of them".to_owned();
            return Err(ConfigError::Broker { url: sanitize(url, "**"), reason });
        }
        Ok(Schema(url.parse()?))
    }

    /// Its name, which is `celeriac` unless the URL has the parameter `schema`.
    pub fn name(&self) -> &str {
        self.0.schema().name()
    }

    /// Its URL without passwords.
    pub fn display_url(&self) -> String {
        self.0.display_url()
    }

    /// The settings of libpq in its URL that have no effect, each with the reason.
    pub fn ignored(&self) -> &[String] {
        self.0.ignored()
    }

    /// Installs it, or migrates it to this version. Workers may run meanwhile, and several processes may call it at once.
    ///
    /// # Errors
    /// When the server cannot be reached, the role lacks the permission, or the schema is too new.
    pub async fn migrate(&self) -> Result<Migration, Error> {
        let found = Admin::open(&self.0).await?.migrate().await?;
        Ok(Migration::new(found, self.name(), &self.display_url()))
    }

    /// The SQL by which an administrator installs or migrates it, and lets a role use it. By default that is the user of
    /// the URL.
    ///
    /// # Errors
    /// When the role is unknown or invalid.
    pub fn script(&self, role: Option<&str>) -> Result<String, ConfigError> {
        admin::script(&self.0, role).map_err(|reason| ConfigError::Setting { setting: "role", reason })
    }

    /// Finds out whether it has this version, and the role may use it. It changes nothing.
    ///
    /// # Errors
    /// When the server cannot be reached, or a worker could neither use nor migrate the schema.
    pub async fn check(&self) -> Result<SchemaState, Error> {
        let admin = Admin::open(&self.0).await?;
        let late = |_| Error::Lost(format!("no answer within {} s", CHECK_TIMEOUT.as_secs()));
        tokio::time::timeout(CHECK_TIMEOUT, admin.schema()).await.map_err(late)?
    }
}

impl App {
    /// The schemas of its brokers, its results and its limits, each once. After
    /// [`AppBuilder::postgres`](crate::AppBuilder::postgres) there is one.
    ///
    /// ```no_run
    /// # async fn example(app: celeriac::App) -> anyhow::Result<()> {
    /// for schema in app.postgres_schemas()? {
    ///     schema.migrate().await?;
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// Those of [`Schema::new`].
    pub fn postgres_schemas(&self) -> Result<Vec<Schema>, ConfigError> {
        let config = self.config();
        let optional = [&config.celeriac_control_url, &config.celeriac_limits_url].into_iter().flatten();
        let urls = [&config.broker_url, &config.result_backend].into_iter().chain(optional);
        let mut schemas = Vec::<Schema>::new();
        for url in urls.flat_map(|urls| split(urls)).filter(|url| DESCRIPTION.serves(url)) {
            let schema = Schema::new(&url)?;
            if schemas.iter().all(|known| known.0.database() != schema.0.database()) {
                schemas.push(schema);
            }
        }
        Ok(schemas)
    }
}
