//! The commands `postgres migrate` and `postgres check`. The program `celeriac` runs them too.

use std::io::Write;

use clap::{Args, Subcommand};

use super::console::Console;
use super::error::Error;
use crate::App;
use crate::postgres::{Schema, SchemaState};

#[derive(Debug, Subcommand)]
pub(super) enum Command {
    /// Install the schema, or migrate it to this version; exit with 1 if it is too new.
    Migrate(Migrate),
    /// Exit with 1 unless the schema has this version, and the role may use it.
    Check,
}

/// The options of `postgres migrate`.
#[derive(Debug, Args)]
#[group(skip)]
pub struct Migrate {
    /// Do not connect, but print the SQL that installs the schema and lets a role use it.
    #[arg(long)]
    pub sql: bool,
    /// The role that gets the permissions; the user of the URL by default.
    #[arg(long, value_name = "NAME", requires = "sql")]
    pub role: Option<String>,
}

pub(super) async fn run(app: &App, console: Console, command: &Command) -> Result<(), Error> {
    let schemas = app.postgres_schemas()?;
    if schemas.is_empty() {
        return Err(Error::Usage("the app has nothing in PostgreSQL; name its database with -b".to_owned()));
    }
    for schema in &schemas {
        match command {
            Command::Migrate(options) => {
                if options.sql && schemas.len() > 1 {
                    console.say(&format!("-- For {:?}", schema.display_url()));
                }
                options.run(schema, console).await?;
            }
            Command::Check => check_schema(schema, console).await?,
        }
    }
    Ok(())
}

impl Migrate {
    /// Migrates a schema, or prints its SQL.
    ///
    /// # Errors
    /// Those of the migration, and [`Error::Usage`] for a role that is unknown or invalid.
    pub async fn run(&self, schema: &Schema, console: Console) -> Result<(), Error> {
        if self.sql {
            return Self::print(schema.script(self.role.as_deref()).map_err(|error| error.to_string()));
        }
        console.say(&schema.migrate().await?.to_string());
        Ok(())
    }

    /// Prints a script, or fails with the reason why its role is invalid.
    ///
    /// # Errors
    /// Also when standard output is closed, since half a script must not pass for a whole one.
    pub fn print(script: Result<String, String>) -> Result<(), Error> {
        let script = script.map_err(|reason| Error::Usage(format!("{reason}; name the role with --role")))?;
        let written = std::io::stdout().write_all(script.as_bytes());
        written.map_err(|error| Error::system("cannot write to standard output", error))
    }
}

/// Prints the version of a schema that is ready.
///
/// # Errors
/// When it is not, or the server cannot be reached.
pub async fn check_schema(schema: &Schema, console: Console) -> Result<(), Error> {
    let state = schema.check().await?;
    let line = format!("{}: {}", schema.display_url(), state.describe(schema.name()));
    let advice = match state {
        SchemaState::Ready(_) => {
            console.say(&line);
            return Ok(());
        }
        SchemaState::Outdated(_) => "So does `postgres migrate`.",
        SchemaState::Forbidden(_) => "Have an administrator run what `postgres migrate --sql` prints.",
    };
    Err(Error::NotReady(format!("{line}\n{advice}")))
}
