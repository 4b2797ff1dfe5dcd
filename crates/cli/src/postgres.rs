//! `celeriac postgres migrate`: installs or migrates the schema of the broker and the limit store, or prints its SQL.

use std::io::Write;
use std::process::ExitCode;

use anyhow::{Context, Result, anyhow, ensure};
use celeriac::__private::variable;
use celeriac::cli::parts;
use celeriac_broker::Transport;
use celeriac_broker::url::split;
use celeriac_limits::PostgresTarget;
use celeriac_postgres::PostgresTransport;
use celeriac_postgres::admin::{self, Admin, Found, Installation};
use clap::error::ErrorKind;
use clap::{CommandFactory, Parser};

use crate::print::say;
use crate::python::{self, Globals, Stop};

/// Manage the schema of a PostgreSQL database that is used as a broker or a limit store.
#[derive(Debug, Parser)]
#[command(name = "postgres", bin_name = "celeriac [-A APP] postgres")]
pub enum Command {
    /// Install the schema, or migrate it to this version; exit with 1 if it is too new.
    Migrate {
        /// Do not connect, but print the SQL that installs the schema and lets a role use it.
        #[arg(long)]
        sql: bool,
        /// The role that gets the permissions; the user of the URL by default.
        #[arg(long, value_name = "NAME", requires = "sql")]
        role: Option<String>,
        /// The broker's URL; that of the app, or CELERY_BROKER_URL, by default.
        #[arg(short, long, value_name = "URL")]
        broker: Option<String>,
        /// Use the database of celeriac_limits_url instead of the broker's.
        #[arg(long, conflicts_with = "broker")]
        limits: bool,
    },
}

/// Runs a command line, whose command is at this position.
pub fn run(words: &[String], at: usize) -> Result<ExitCode, Stop> {
    let globals = Globals::read(&words[..at]);
    let Command::Migrate { sql, role, broker, limits } = match Command::try_parse_from(&words[at..]) {
        Ok(command) => command,
        Err(error) if globals.may_have_app() => return python::plugin::run_or_exit(words, at, &error),
        Err(error) => error.exit(),
    };
    let role = role.as_deref();
    if limits {
        let store = limit_store(&words[..=at], &globals, broker)?;
        match sql {
            true => print(store.installation.script(&store.address, role))?,
            false => parts::on_one_thread(|| migrate_limits(&store))??,
        }
    } else {
        let transport = transport(&broker_url(&words[..=at], globals, broker)?)?;
        match sql {
            true => print(admin::script(&transport, role))?,
            false => parts::on_one_thread(|| migrate(&transport))??,
        }
    }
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

fn print(script: Result<String, String>) -> Result<()> {
    let script = script.map_err(|reason| usage(&format!("{reason}; name the role with --role")))?;
    std::io::stdout().write_all(script.as_bytes()).context("cannot write to standard output")
}

fn transport(url: &str) -> Result<PostgresTransport> {
    ensure!(split(url).len() == 1, "the broker has several URLs; name one of them with -b");
    let transport: PostgresTransport = url.parse()?;
    transport.ignored().iter().for_each(|setting| eprintln!("celeriac: the broker ignores {setting}"));
    Ok(transport)
}

async fn migrate(transport: &PostgresTransport) -> Result<()> {
    report(
        &Admin::open(transport).await?.migrate().await?,
        transport.schema().name(),
        &transport.display_url(),
    );
    Ok(())
}

async fn migrate_limits(store: &PostgresTarget) -> Result<()> {
    report(&store.migrate().await?, store.installation.schema.name(), &store.display_url);
    Ok(())
}

fn report(found: &Found, schema: &str, url: &str) {
    let (place, newest) = (format!("the schema {schema} in {url}"), Installation::version());
    say(&match *found {
        Found { is_outdated: false, version } => format!("Nothing to do: {place} has version {version}"),
        Found { version: 0, .. } => format!("Installed version {newest} of {place}"),
        Found { version, .. } => format!("Migrated {place} from version {version} to {newest}"),
    });
}

fn usage(reason: &str) -> anyhow::Error {
    anyhow!(Command::command().error(ErrorKind::MissingRequiredArgument, reason))
}
