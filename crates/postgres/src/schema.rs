//! The schema of the broker. `sql` is a symbolic link into the Python package, which installs the same files.

/// The version that this client installs. `sql/install.sql` has the same number.
pub(crate) const VERSION: i32 = 1;
const DEFAULT: &str = "celeriac";

macro_rules! parts {
    ($($name:literal)*) => {
        &[$((concat!("@include ", $name, "\n"), include_str!(concat!("../sql/", $name)))),*]
    };
}

const INSTALL: &str = include_str!("../sql/install.sql");
const PARTS: &[(&str, &str)] = parts! {
    "ledgers.sql" "owners.sql" "polling.sql" "queues.sql" "revokes.sql" "sending.sql" "sweeping.sql" "tables.sql"
    "topology.sql" "transactions.sql" "waking.sql"
};

/// The name of a schema, which is safe to write into SQL.
#[derive(Debug, Clone)]
pub struct Schema {
    name: String,
    quoted: String,
}

impl Schema {
    /// Without a name, it is the default one.
    ///
    /// # Errors
    /// Why the name is invalid.
    pub fn new(name: Option<&str>) -> Result<Self, String> {
        let name = name.unwrap_or(DEFAULT);
        let is_plain = |letter: u8| letter.is_ascii_alphanumeric() || b"_-".contains(&letter);
        if !(1..64).contains(&name.len()) || !name.bytes().all(is_plain) || name.starts_with("pg_") {
            return Err(format!(
                "schema must have up to 63 letters, digits, _ and -, and not begin with pg_, unlike {name:?}"
            ));
        }
        Ok(Schema { name: name.to_owned(), quoted: format!("\"{name}\"") })
    }

    /// Its name, without quotes.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The statement that installs it, or does nothing if it is there.
    pub fn installation(&self) -> String {
        let script = PARTS
            .iter()
            .fold(INSTALL.to_owned(), |script, (line, part)| script.replace(line, &format!("{part}\n")));
        self.apply(&script)
    }

    pub(crate) fn is_default(&self) -> bool {
        self.name == DEFAULT
    }

    /// Puts its name in place of `@schema@`.
    pub(crate) fn apply(&self, sql: &str) -> String {
        sql.replace("@schema@", &self.quoted)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_installation_has_all_parts_and_this_version() {
        let script = Schema::new(Some("shop-1")).unwrap().installation();
        assert!(!script.contains("@include") && !script.contains("@schema@"));
        assert!(PARTS.iter().all(|(line, _)| INSTALL.contains(line)));
        assert!(script.contains(&format!("INSERT INTO \"shop-1\".version VALUES ({VERSION}, ")));
    }

    #[test]
    fn a_name_cannot_end_a_quote() {
        for name in ["", "a\"b", "a'b", "a$$", "a b", "ü", "pg_own", &"a".repeat(64)] {
            assert!(Schema::new(Some(name)).is_err(), "{name}");
        }
    }
}
