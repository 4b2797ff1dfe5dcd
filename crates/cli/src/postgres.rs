//! `celeriac postgres`: finds the database of a Python app or of `-b`, and runs the commands of a Rust program there.

use std::process::ExitCode;

use anyhow::{Result, anyhow};
use celeriac::__private::variable;
use celeriac::cli::parts::{self, Console, Migrate};
use celeriac::postgres::{Migration, Schema};
use celeriac_limits::PostgresTarget;
use clap::error::ErrorKind;
use clap::{CommandFactory, Parser};

use crate::print::say;
use crate::python::{self, Globals, Stop};

const CONSOLE: Console = Console { colours: false, quiet: false };

/// Manage the schema of a PostgreSQL database that is used as a broker, a result store or a limit store.
#[derive(Debug, Parser)]
#[command(name = "postgres", bin_name = "celeriac [-A APP] postgres")]
pub enum Command {
    /// Install the schema, or migrate it to this version; exit with 1 if it is too new.
    Migrate {
        #[command(flatten)]
        options: Migrate,
        /// The broker's URL; that of the app, or CELERY_BROKER_URL, by default.
        #[arg(short, long, value_name = "URL")]
        broker: Option<String>,
        /// Use the database of celeriac_limits_url instead of the broker's.
        #[arg(long, conflicts_with = "broker")]
        limits: bool,
    },
    /// Exit with 1 unless the schema has this version, and the role may use it.
    Check {
        /// The broker's URL, as above.
        #[arg(short, long, value_name = "URL")]
        broker: Option<String>,
    },
}

/// Runs a command line, whose command is at this position.
pub fn run(words: &[String], at: usize) -> Result<ExitCode, Stop> {
    let globals = Globals::read(&words[..at]);
    let command = match Command::try_parse_from(&words[at..]) {
        Ok(command) => command,
        Err(error) if globals.may_have_app() => return python::plugin::run_or_exit(words, at, &error),
        Err(error) => error.exit(),
    };
    let words = &words[..=at];
    let done = match command {
        Command::Migrate { options, broker, limits: true } => {
            let store = limit_store(words, &globals, broker)?;
            match options.sql {
                true => Migrate::print(store.installation.script(&store.address, options.role.as_deref())),
                false => Ok(parts::on_one_thread(|| migrate_limits(&store))??),
            }
        }
        Command::Migrate { options, broker, .. } => {
            let schema = schema(&broker_url(words, globals, broker)?)?;
            parts::on_one_thread(|| options.run(&schema, CONSOLE))?
        }
        Command::Check { broker } => {
            let schema = schema(&broker_url(words, globals, broker)?)?;
            parts::on_one_thread(|| parts::check_schema(&schema, CONSOLE))?
        }
    };
    done.map_err(|error| match error {
        parts::Error::Usage(reason) => usage(&reason),
        error => error.into(),
    })?;
    Ok(ExitCode::SUCCESS)
}

/// The broker's URL: the app's if there is an app, and else the `given` one. `words` end with `postgres`.
fn broker_url(words: &[String], globals: Globals, given: Option<String>) -> Result<String, Stop> {
    // The app's transport options may name the schema, so a `given` URL goes through the app too, as its option `-b`.
    let (before, command) = words.split_at(words.len() - 1);
    let own = given.iter().flat_map(|url| ["-b".to_owned(), url.clone()]);
    let of_app: Vec<_> = before.iter().cloned().chain(own).chain(command.iter().cloned()).collect();
    match given.or(globals.broker).filter(|_| !globals.has_app) {
        Some(url) => Ok(url),
        None => python::broker(&of_app)
            .ok_or_else(|| usage("There is no broker. Name it with -b, -A or CELERY_BROKER_URL."))?,
    }
}

fn limit_store(words: &[String], globals: &Globals, broker: Option<String>) -> Result<PostgresTarget, Stop> {
    let given = variable("CELERIAC_LIMITS_URL").or(broker).or(globals.broker.clone());
    let url = match given.filter(|_| !globals.has_app) {
        Some(url) => url,
        None => python::limits_url(words).ok_or_else(|| {
            usage("There is no limit store. Set celeriac_limits_url in the app, or CELERIAC_LIMITS_URL.")
        })??,
    };
    Ok(PostgresTarget::new(&url).map_err(anyhow::Error::from)?)
}

fn schema(url: &str) -> Result<Schema> {
    let schema = Schema::new(url)?;
    schema.ignored().iter().for_each(|setting| eprintln!("celeriac: the broker ignores {setting}"));
    Ok(schema)
}

/// The store's own errors name the option `--limits`.
async fn migrate_limits(store: &PostgresTarget) -> Result<()> {
    let found = store.migrate().await?;
    say(&Migration::new(found, store.installation.schema.name(), &store.display_url).to_string());
    Ok(())
}

fn usage(reason: &str) -> anyhow::Error {
    anyhow!(Command::command().error(ErrorKind::MissingRequiredArgument, reason))
}
