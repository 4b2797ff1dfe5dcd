//! The permissions of a role that does not own the schema. They name each object, because the schema may have others.

use std::collections::BTreeSet;

use tokio_postgres::types::{ToSql, Type};

use super::scripts::INSTALL;
use super::{Installation, Occasion};
use crate::address::Address;
use crate::fault::Fault;
use crate::session::Session;

/// The sequence of an identity column. Only `pg_dump` needs a permission on it.
const IDENTITY: &str = "message_id_seq";

/// Lists the permissions that the current role lacks. It reads only catalogs, since even naming a table needs a
/// permission on its schema. The parameters are the schema, and the names of the tables, sequences and routines.
const LACKING: &str = "
    SELECT ARRAY(SELECT 'USAGE on the schema' WHERE NOT has_schema_privilege(own.oid, 'USAGE'))
        || ARRAY(
            SELECT format('%s on %s', string_agg(privilege, ', '), relname)
            FROM pg_class, unnest('{SELECT, INSERT, UPDATE, DELETE}'::text[]) AS privilege
            WHERE relnamespace = own.oid AND NOT has_table_privilege(pg_class.oid, privilege)
                AND (relname = ANY ($2) OR relname = ANY ($3) AND privilege IN ('SELECT', 'UPDATE'))
            GROUP BY relname ORDER BY relname)
        || ARRAY(
            SELECT format('EXECUTE on %s', proname) FROM pg_proc
            WHERE pronamespace = own.oid AND proname = ANY ($4) AND NOT has_function_privilege(pg_proc.oid, 'EXECUTE') ORDER BY 1)
    FROM pg_namespace AS own WHERE nspname = $1";

/// Whether the role can use the schema.
#[derive(Debug)]
pub enum SchemaState {
    /// The schema has this old version, or 0 if it is not installed. A connecting process brings it up to date.
    Outdated(i32),
    /// The role lacks these permissions.
    Forbidden(Vec<String>),
    /// The schema has this version, which this client can use.
    Ready(i32),
}

impl SchemaState {
    /// A sentence about the schema with this name.
    pub fn describe(&self, name: &str) -> String {
        const MAX_NAMES: usize = 3;
        match self {
            SchemaState::Ready(version) => format!("{name} has version {version}"),
            SchemaState::Outdated(0) => format!("{name} is not installed; the worker installs it"),
            SchemaState::Outdated(version) => {
                format!("{name} has the old version {version}; the worker migrates it")
            }
            SchemaState::Forbidden(lacking) => {
                let (named, others) = lacking.split_at(lacking.len().min(MAX_NAMES));
                let more =
                    if others.is_empty() { String::new() } else { format!("; and {} more", others.len()) };
                format!("the role lacks these permissions in {name}: {}{more}", named.join("; "))
            }
        }
    }
}

impl Installation {
    pub async fn state(&self, session: &Session) -> Result<SchemaState, Fault> {
        let found = self.look(session, Occasion::Start).await?;
        if found.is_outdated {
            return Ok(SchemaState::Outdated(found.version));
        }
        let (name, [tables, sequences, routines]) = (self.schema.name(), objects());
        let names = Type::TEXT_ARRAY;
        let parameters: [(&(dyn ToSql + Sync), Type); 4] =
            [(&name, Type::TEXT), (&tables, names.clone()), (&sequences, names.clone()), (&routines, names)];
        let lacking: Vec<String> =
            session.client.query_typed_one(&self.schema.statement(LACKING), &parameters).await?.try_get(0)?;
        Ok(if lacking.is_empty() {
            SchemaState::Ready(found.version)
        } else {
            SchemaState::Forbidden(lacking)
        })
    }

    /// The statements that install it, and let a role use it. Without a role, it is the user of the address.
    ///
    /// # Errors
    /// Why the role is unknown or invalid.
    pub fn script(&self, address: &Address, role: Option<&str>) -> Result<String, String> {
        let role = match role {
            Some(role) => role,
            // With an option such as `-c role=app`, the session's role is not the user of the URL.
            None if address.text("options").is_some_and(|options| options.contains("role")) => {
                return Err("the options of the URL may set a role".to_owned());
            }
            None => address.text("user").ok_or("the URL has no user")?,
        };
        let (role, [tables, sequences, routines]) = (quoted(role)?, objects());
        let list = |names: &[&str]| {
            Vec::from_iter(names.iter().map(|name| format!("\n    @schema@.{name}"))).join(",")
        };
        let permissions = [
            "USAGE ON SCHEMA @schema@".to_owned(),
            format!("SELECT ON @schema@.version, @schema@.{IDENTITY}"),
            format!("SELECT, INSERT, UPDATE, DELETE ON TABLE{}", list(&tables)),
            format!("SELECT, UPDATE ON SEQUENCE{}", list(&sequences)),
            format!("EXECUTE ON ROUTINE{}", list(&routines)),
        ];
        let grant = |permission: String| format!("GRANT {} TO {role};\n", self.schema.apply(&permission));
        Ok(format!("{}\n{}", self.schema.apply(&INSTALL), permissions.map(grant).concat()))
    }
}

/// The names of the tables and views, of the sequences and of the routines, read from the `CREATE` lines of the install
/// script. The view `version` is left out, as it is only read.
fn objects() -> [Vec<&'static str>; 3] {
    let tables = ["TABLE", "UNLOGGED TABLE", "OR REPLACE VIEW"];
    [&tables[..], &["SEQUENCE"], &["OR REPLACE FUNCTION", "OR REPLACE PROCEDURE"]].map(|kinds| {
        let created =
            INSTALL.lines().filter_map(|line| line.strip_prefix("CREATE ")?.split_once(" @schema@."));
        let names = created
            .filter(|(kind, _)| kinds.contains(kind))
            .filter_map(|(_, rest)| rest.split([' ', '(', ';']).next());
        names.collect::<BTreeSet<_>>().into_iter().collect()
    })
}

/// A role's name as an SQL identifier.
fn quoted(role: &str) -> Result<String, String> {
    // Even in quotes, `public` stands for all roles. The server would shorten a long name to that of another role.
    if role == "public" || !(1..64).contains(&role.len()) || role.contains(char::is_control) {
        return Err(format!("{role:?} is not the name of a role"));
    }
    Ok(format!("\"{}\"", role.replace('"', "\"\"")))
}

#[cfg(test)]
mod tests {
    use celeriac_broker::BrokerUrl;

    use super::*;
    use crate::schema::Schema;

    fn last_line(url: &str, role: Option<&str>) -> Result<String, String> {
        let installation = Installation::new(Schema::new(None)?);
        let script = installation.script(&Address::read(&BrokerUrl::parse(url).unwrap(), &[])?, role)?;
        Ok(script.lines().last().unwrap().to_owned())
    }

    #[test]
    fn a_role_stays_one_name() {
        let url = "postgresql://a%22b@db/shop";
        assert!(last_line(url, None).unwrap().ends_with(r#" TO "a""b";"#));
        assert!(last_line(url, Some("@schema@")).unwrap().ends_with(r#" TO "@schema@";"#));
        for role in ["", "public", "a\nb", &"a".repeat(64)] {
            assert!(last_line(url, Some(role)).is_err(), "{role}");
        }
        assert!(last_line(&format!("{url}?options=-c%20role%3Downer"), None).is_err());
    }
}
