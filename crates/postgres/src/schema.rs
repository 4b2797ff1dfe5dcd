//! The schema of the broker. `sql` is a symbolic link into the Python package, which installs the same files.

use celeriac_postgres_client::Installation;
pub use celeriac_postgres_client::Schema;

/// The version that this client installs. `sql/install.sql` has the same number.
pub(crate) const VERSION: i32 = 1;

macro_rules! parts {
    ($($name:literal)*) => {
        &[$(($name, include_str!(concat!("../sql/", $name)))),*]
    };
}

const INSTALL: &str = include_str!("../sql/install.sql");
const PARTS: &[(&str, &str)] = parts! {
    "ledgers.sql" "owners.sql" "polling.sql" "queues.sql" "revokes.sql" "sending.sql" "sweeping.sql" "tables.sql"
    "topology.sql" "transactions.sql" "waking.sql"
};

/// The broker's tables and routines in a schema.
pub(crate) fn installation(schema: &Schema) -> Installation {
    let statement = schema.apply(&Installation::expand(INSTALL, PARTS));
    Installation { schema: schema.clone(), statement, version: VERSION, version_table: "version" }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_installation_has_all_parts_and_this_version() {
        let script = installation(&Schema::new(Some("shop-1")).unwrap()).statement;
        assert!(!script.contains("@include") && !script.contains("@schema@"));
        assert!(PARTS.iter().all(|(name, _)| INSTALL.contains(name)));
        assert!(script.contains(&format!("INSERT INTO \"shop-1\".version VALUES ({VERSION}, ")));
    }
}
