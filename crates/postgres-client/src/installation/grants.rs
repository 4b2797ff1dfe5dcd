//! The permissions of a role that does not own the schema. They name each object, because the schema may have others.

use tokio_postgres::types::Type;

use super::Installation;
use crate::address::Address;
use crate::fault::Fault;
use crate::session::Session;

/// It reads only catalogs, since even the name of a table needs a permission on its schema. The parameters are the schema, the
/// table of the versions, the other tables, the sequences and the routines.
const PERMISSIONS: &str = "
    SELECT EXISTS (SELECT FROM pg_class WHERE relnamespace = own.oid AND relname = $2),
        coalesce(has_schema_privilege(own.oid, 'CREATE') AND has_schema_privilege(own.oid, 'USAGE'),
            has_database_privilege(current_database(), 'CREATE')),
        ARRAY(SELECT 'USAGE on the schema' WHERE NOT has_schema_privilege(own.oid, 'USAGE'))
        || ARRAY(
            SELECT format('%s on %s', string_agg(privilege, ', '), relname)
            FROM pg_class, unnest('{SELECT, INSERT, UPDATE, DELETE}'::text[]) AS privilege
            WHERE relnamespace = own.oid AND NOT has_table_privilege(pg_class.oid, privilege)
                AND (relname = $2 AND privilege = 'SELECT' OR relname = ANY ($3) OR relname = ANY ($4) AND privilege = 'UPDATE')
            GROUP BY relname ORDER BY relname)
        || ARRAY(
            SELECT format('EXECUTE on %s', proname) FROM pg_proc
            WHERE pronamespace = own.oid AND proname = ANY ($5) AND NOT has_function_privilege(pg_proc.oid, 'EXECUTE') ORDER BY 1)
    FROM (SELECT (SELECT oid FROM pg_namespace WHERE nspname = $1)) AS own (oid)";

/// Whether the role can use the schema.
#[derive(Debug)]
pub enum SchemaState {
    /// It is not installed.
    Missing {
        /// Whether the role could install it.
        may_create: bool,
    },
    /// The role lacks these permissions.
    Forbidden(Vec<String>),
    /// It has this version, which suits.
    Ready(i32),
}

impl Installation {
    /// Looks at the schema.
    ///
    /// # Errors
    /// As [`installed`](Self::installed).
    pub async fn state(&self, session: &Session) -> Result<SchemaState, Fault> {
        let (name, [tables, sequences, routines]) = (self.schema.name(), self.objects());
        let row = (session.client)
            .query_typed_one(
                PERMISSIONS,
                &[
                    (&name, Type::TEXT),
                    (&self.version_table, Type::TEXT),
                    (&tables, Type::TEXT_ARRAY),
                    (&sequences, Type::TEXT_ARRAY),
                    (&routines, Type::TEXT_ARRAY),
                ],
            )
            .await?;
        let (missing, lacking) = (SchemaState::Missing { may_create: row.try_get(1)? }, row.try_get(2)?);
        Ok(match row.try_get(0)? {
            false => missing,
            true if Vec::is_empty(&lacking) => {
                self.installed(session).await?.map_or(missing, SchemaState::Ready)
            }
            true => SchemaState::Forbidden(lacking),
        })
    }

    /// The statements that install it, and let a role use it. Without a role, it is the user of the address.
    ///
    /// # Errors
    /// Why the role is unknown or invalid.
    pub fn script(&self, address: &Address, role: Option<&str>) -> Result<String, String> {
        let role = match role {
            Some(role) => role,
            None if address.text("options").is_some_and(|options| options.contains("role")) => {
                return Err("the options of the URL may set a role".to_owned());
            }
            None => address.text("user").ok_or("the URL has no user")?,
        };
        let (role, [tables, sequences, routines]) = (quoted(role)?, self.objects());
        let list = |names: &[&str]| {
            Vec::from_iter(names.iter().map(|name| format!("\n    @schema@.{name}"))).join(",")
        };
        let permissions = [
            Some("USAGE ON SCHEMA @schema@".to_owned()),
            Some(format!("SELECT ON TABLE @schema@.{}", self.version_table)),
            Some(format!("SELECT, INSERT, UPDATE, DELETE ON TABLE{}", list(&tables))),
            (!sequences.is_empty()).then(|| format!("UPDATE ON SEQUENCE{}", list(&sequences))),
            Some(format!("EXECUTE ON ROUTINE{}", list(&routines))),
        ];
        let grant = |permission: String| format!("GRANT {} TO {role};\n", self.schema.apply(&permission));
        Ok(format!("{}\n{}", self.statement, String::from_iter(permissions.into_iter().flatten().map(grant))))
    }

    /// The names of the tables, of the sequences and of the routines. That of the versions is left out: clients only read it.
    fn objects(&self) -> [Vec<&str>; 3] {
        let prefix = self.schema.apply(" @schema@.");
        [&["TABLE", "UNLOGGED TABLE"][..], &["SEQUENCE"], &["FUNCTION", "PROCEDURE"]].map(|kinds| {
            let created =
                self.statement.lines().filter_map(|line| line.strip_prefix("CREATE ")?.split_once(&prefix));
            let names = created
                .filter(|(kind, _)| kinds.contains(kind))
                .filter_map(|(_, rest)| rest.split([' ', '(', ';']).next());
            names.filter(|name| *name != self.version_table).collect()
        })
    }
}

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
        let (schema, statement) = (Schema::new(None)?, String::new());
        let installation = Installation { schema, statement, version: 1, version_table: "version" };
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
