//! The address and the schema of a limit store in PostgreSQL. Its tables are installed together with the broker's.

use std::time::Duration;

use celeriac_broker::url::UrlError;
use celeriac_postgres_client::{
    Address, BROKER_OPTIONS, Fault, Found, Installation, Occasion, Schema, connect_to_primary, display_url,
    parse_url,
};
use tokio::time::timeout;

use crate::store::backend::Error;

/// It is short, so that a worker can try another host before its lease ends.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
const MIGRATION_TIMEOUT: Duration = Duration::from_secs(60);
pub(super) const MIGRATE: &str =
    "`celeriac postgres migrate --limits --sql` prints what an administrator has to run";

/// What the URL of a store in PostgreSQL says.
pub struct Target {
    pub address: Address,
    /// Its tables and routines.
    pub installation: Installation,
    /// The URL without passwords.
    pub display_url: String,
}

impl Target {
    /// Reads a URL of libpq.
    pub fn new(url: &str) -> Result<Self, Error> {
        let url = parse_url(url).map_err(|UrlError { url, reason }| Error::new(&url, reason))?;
        let display_url = display_url(&url);
        let fail = |reason: String| Error::new(&display_url, reason);
        if !Self::serves(&format!("{}:", url.scheme)) {
            return Err(fail("its scheme is not postgresql".to_owned()));
        }
        // The broker's options are allowed, so that its URL names the store too.
        let mut address = Address::read(&url, &BROKER_OPTIONS).map_err(fail)?;
        // Turns on TCP keepalives, which detect a dead host.
        address.watch_host().map_err(fail)?;
        if address.text("connect_timeout").is_none() {
            address.connect_timeout = CONNECT_TIMEOUT;
        }
        let installation = Installation::new(Schema::new(address.text("schema")).map_err(fail)?);
        Ok(Target { address, installation, display_url })
    }

    /// Installs or migrates the store if necessary, and returns the version that it had before.
    ///
    /// # Errors
    /// When no primary accepts the login, the role may not create it, or it is too new.
    pub async fn migrate(&self) -> Result<Found, Error> {
        let installing = async {
            let (session, _) = connect_to_primary(&self.address).await?;
            self.installation.install(&session, Occasion::Command).await.map_err(|fault| match fault {
                Fault::Refused(reason) => Fault::Refused(format!("{reason}; {MIGRATE}")),
                fault => fault,
            })
        };
        let late = || Err(Fault::Unavailable(format!("no answer in {MIGRATION_TIMEOUT:?}")));
        let version = timeout(MIGRATION_TIMEOUT, installing).await.unwrap_or_else(|_| late());
        version.map_err(|fault| Error::new(&self.display_url, fault))
    }

    pub(crate) fn serves(url: &str) -> bool {
        matches!(url.split([':', '+']).next(), Some("postgresql" | "postgres"))
    }
}

#[cfg(test)]
mod tests {
    use crate::exchange::CONSTANTS;
    use crate::store::backend::ADOPTION;

    #[test]
    fn the_scripts_have_the_constants_of_the_other_stores() {
        for (name, number) in [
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
        ] {
            let defined = celeriac_postgres_client::constants().find(|(defined, _)| *defined == name);
            assert_eq!(defined, Some((name, &*number.to_string())));
        }
    }
}
