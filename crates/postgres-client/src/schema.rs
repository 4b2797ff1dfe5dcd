//! The schema that has celeriac's tables.

const DEFAULT: &str = "celeriac";
/// Without this beginning, Pgpool-II may send a query to a standby.
pub const ON_PRIMARY: &str = "/*NO LOAD BALANCE*/ ";

/// The name of a schema, which is safe to write into SQL.
#[derive(Debug, Clone)]
pub struct Schema {
    name: String,
    quoted: String,
}

impl Schema {
    /// Without a name, it is the default one.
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

    /// Whether it is the one that a URL need not name.
    pub fn is_default(&self) -> bool {
        self.name == DEFAULT
    }

    /// Puts its name in place of `@schema@`.
    pub fn apply(&self, sql: &str) -> String {
        sql.replace("@schema@", &self.quoted)
    }

    /// The same for a whole statement, with [`ON_PRIMARY`] before it. A `CALL` reaches the primary without that.
    pub fn statement(&self, sql: &str) -> String {
        let sql = self.apply(sql);
        if sql.starts_with("CALL") { sql } else { format!("{ON_PRIMARY}{sql}") }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_cannot_end_a_quote() {
        for name in ["", "a\"b", "a'b", "a$$", "a b", "ü", "pg_own", &"a".repeat(64)] {
            assert!(Schema::new(Some(name)).is_err(), "{name}");
        }
    }
}
