//! Where the store is, and what it installs there. It may share its schema with the broker.

use std::time::Duration;

use celeriac_broker::BrokerUrl;
use celeriac_broker::url::UrlError;
use celeriac_postgres_client::{
    Address, DATABASE, Fault, Installation, Schema, connect_to_primary, with_hosts_as_parameter,
};
use tokio::time::timeout;

use crate::exchange::CONSTANTS;
use crate::store::backend::{ADOPTION, Error};

/// The version that this client installs. `sql/install.sql` has the same number.
const VERSION: i32 = 1;
/// Besides `schema`, the broker's options are allowed, so that its URL names the store too.
const OPTIONS: [&str; 3] = ["schema", "visibility_timeout", "priority_order"];
/// A worker has time for another host within its lease.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
const MIGRATION_TIMEOUT: Duration = Duration::from_secs(60);
pub(super) const MIGRATE: &str =
    "`celeriac postgres migrate --limits --sql` prints what an administrator has to run";

macro_rules! parts {
    ($($name:literal)*) => {
        &[$(($name, include_str!(concat!("sql/", $name)))),*]
    };
}

const INSTALL: &str = include_str!("sql/install.sql");
const PARTS: &[(&str, &str)] = parts! {
    "clients.sql" "exchange.sql" "lanes.sql" "list.sql" "offers.sql" "passing.sql" "permits.sql" "rates.sql" "repair.sql"
    "rows.sql" "sources.sql" "tables.sql" "unique.sql"
};

/// What the URL of a store in PostgreSQL says.
pub struct Target {
    /// Its servers.
    pub address: Address,
    /// Its tables and routines.
    pub installation: Installation,
    /// The URL without passwords.
    pub display_url: String,
}

impl Target {
    /// Reads a URL of libpq.
    ///
    /// # Errors
    /// When it is invalid.
    pub fn new(url: &str) -> Result<Self, Error> {
        let url = BrokerUrl::parse(&with_hosts_as_parameter(url))
            .map_err(|UrlError { url, reason }| Error::new(&url, reason))?;
        let display_url = match url.parameter("host") {
            Some(hosts) => format!("{url}?host={hosts}"),
            None => url.to_string(),
        };
        let fail = |reason: String| Error::new(&display_url, reason);
        if !Self::serves(&format!("{}:", url.scheme)) {
            return Err(fail("its scheme is not postgresql".to_owned()));
        }
        let mut address = Address::read(&url, &OPTIONS).map_err(fail)?;
        address.watch_host().map_err(fail)?;
        if address.text("connect_timeout").is_none() {
            address.connect_timeout = CONNECT_TIMEOUT;
        }
        let installation = installation(Schema::new(address.text("schema")).map_err(fail)?);
        Ok(Target { address, installation, display_url })
    }

    /// Installs the store unless it is there, and returns the version that it had.
    ///
    /// # Errors
    /// When no primary accepts the login, the role may not create it, or it is too new.
    pub async fn migrate(&self) -> Result<Option<i32>, Error> {
        let installing = async {
            let (session, _) = connect_to_primary(&self.address).await?;
            self.installation.install(&session).await.map_err(|fault| match fault {
                Fault::Refused(reason) => Fault::Refused(format!("{reason}; {MIGRATE}")),
                fault => fault,
            })
        };
        let late = || Err(Fault::Unavailable(format!("no answer in {MIGRATION_TIMEOUT:?}")));
        let version = timeout(MIGRATION_TIMEOUT, installing).await.unwrap_or_else(|_| late());
        version.map_err(|fault| Error::new(&self.display_url, fault))
    }

    pub(crate) fn serves(url: &str) -> bool {
        url.starts_with("postgresql:") || url.starts_with("postgres:")
    }
}

fn installation(schema: Schema) -> Installation {
    let numbers = [
        ("lease", CONSTANTS.lease),
        ("max_step", CONSTANTS.max_step),
        ("retry_gap", CONSTANTS.retry_gap),
        ("catch_up", CONSTANTS.catch_up),
        ("memory", CONSTANTS.memory.0),
        ("lock_lifetime", CONSTANTS.lock_lifetime),
        ("rank", CONSTANTS.rank as f64),
        ("longest_passing", CONSTANTS.passing.0),
        ("passing_window", CONSTANTS.passing.1),
        ("reviews", CONSTANTS.reviews.0.into()),
        ("reviews_a_second", CONSTANTS.reviews.1),
        ("memo", CONSTANTS.memo),
        ("one_loss", CONSTANTS.one_loss),
        ("brokers", CONSTANTS.brokers.into()),
        ("adoption", ADOPTION),
    ];
    let script = Installation::expand(INSTALL, PARTS).replace("@database@", DATABASE);
    let script = numbers
        .iter()
        .fold(script, |script, (name, number)| script.replace(&format!("@{name}@"), &number.to_string()));
    Installation {
        statement: schema.apply(&script),
        schema,
        version: VERSION,
        version_table: "limit_version",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_installation_has_all_parts_and_this_version() {
        let script = installation(Schema::new(Some("shop-1")).unwrap()).statement;
        let mut placeholders = script.split('@').skip(1).filter(|rest| rest.starts_with(char::is_alphabetic));
        assert_eq!(placeholders.next(), None);
        assert!(PARTS.iter().all(|(name, _)| INSTALL.contains(name)));
        assert!(script.contains(&format!("INSERT INTO \"shop-1\".limit_version VALUES ({VERSION}, ")));
    }
}
