//! The permissions of a role that does not own the schema. They name each object, because the schema may have others.

use crate::schema::Schema;
use crate::transport::PostgresTransport;

/// The names of what the installation creates.
pub(super) struct Objects {
    /// Without `version`, which clients only read.
    pub tables: Vec<String>,
    pub routines: Vec<String>,
}

impl Objects {
    pub fn of(schema: &Schema) -> Self {
        let (installation, prefix) = (schema.installation(), schema.apply(" @schema@."));
        let named = |kinds: [&str; 2]| {
            let name = |line: &str| {
                let (kind, rest) = line.strip_prefix("CREATE ")?.split_once(&prefix)?;
                rest.split([' ', '(']).next().filter(|_| kinds.contains(&kind)).map(str::to_owned)
            };
            installation.lines().filter_map(name).filter(|name| name != "version").collect()
        };
        Objects { tables: named(["TABLE", "UNLOGGED TABLE"]), routines: named(["FUNCTION", "PROCEDURE"]) }
    }
}

/// The statements that install the schema, and let a role use it. Without a role, it is the user of the URL.
///
/// # Errors
/// Why the role is unknown or invalid.
pub fn script(transport: &PostgresTransport, role: Option<&str>) -> Result<String, String> {
    let (address, schema) = (&transport.server.target.address, transport.schema());
    let role = match role {
        Some(role) => role,
        None if address.text("options").is_some_and(|options| options.contains("role")) => {
            return Err("the options of the URL may set a role".to_owned());
        }
        None => address.text("user").ok_or("the URL has no user")?,
    };
    let (role, Objects { tables, routines }) = (quoted(role)?, Objects::of(schema));
    let grant = |what: &str, names: &[String]| {
        let names: Vec<_> = names.iter().map(|name| format!("\n    @schema@.{name}")).collect();
        format!("{} TO {role};\n", schema.apply(&format!("GRANT {what}{}", names.join(","))))
    };
    let statements = [
        format!("{}\n", schema.installation()),
        grant("USAGE ON SCHEMA @schema@", &[]),
        grant("SELECT ON TABLE @schema@.version", &[]),
        grant("SELECT, INSERT, UPDATE, DELETE ON TABLE", &tables),
        grant("EXECUTE ON ROUTINE", &routines),
    ];
    Ok(statements.concat())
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
    use super::*;

    fn last_line(url: &str, role: Option<&str>) -> Result<String, String> {
        Ok(script(&url.parse().unwrap(), role)?.lines().last().unwrap().to_owned())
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
