use std::fmt;

use celeriac_postgres_client::{Found, Installation};

/// What a migration has done. It prints as a sentence.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Migration {
    /// The version that it has found, or 0 if the schema was not installed.
    pub earlier_version: i32,
    /// Whether it has installed or changed the schema.
    pub has_changed: bool,
    place: String,
}

impl Migration {
    /// Describes the migration of a schema that was found like this.
    pub fn new(found: Found, schema: &str, display_url: &str) -> Self {
        let place = format!("the schema {schema} in {display_url}");
        Migration { earlier_version: found.version, has_changed: found.is_outdated, place }
    }
}

impl fmt::Display for Migration {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (place, newest) = (&self.place, Installation::version());
        match (self.has_changed, self.earlier_version) {
            (false, version) => write!(f, "Nothing to do: {place} has version {version}"),
            (true, 0) => write!(f, "Installed version {newest} of {place}"),
            (true, version) => write!(f, "Migrated {place} from version {version} to {newest}"),
        }
    }
}
