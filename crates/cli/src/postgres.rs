//! `celeriac postgres migrate`: installs the schema of the broker, or prints its SQL.

use std::io::Write;
use std::process::ExitCode;

use anyhow::{Context, Result, anyhow, ensure};
use celeriac::cli::parts;
use celeriac_broker::Transport;
use celeriac_broker::url::split;
use celeriac_postgres::PostgresTransport;
use celeriac_postgres::admin::{self, Admin, Migration};
use clap::error::ErrorKind;
use clap::{CommandFactory, Parser};

use crate::python::{self, Globals, Stop};
use crate::table::say;

/// Manage the schema of a PostgreSQL database that is used as a broker.
#[derive(Debug, Parser)]
#[command(name = "postgres", bin_name = "celeriac [-A APP] postgres")]
pub enum Command {
    /// Install the schema unless it is there; exit with 1 if it is too new.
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
    },
}

/// Runs a command line, whose command is at this position.
pub fn run(words: &[String], at: usize) -> Result<ExitCode, Stop> {
    let globals = Globals::read(&words[..at]);
    let Command::Migrate { sql, role, broker } = match Command::try_parse_from(&words[at..]) {
        Ok(command) => command,
        Err(error) if globals.may_have_app() => return python::plugin::run_or_exit(words, at, &error),
        Err(error) => error.exit(),
    };
    // The app's transport options may name the schema, so they apply to another URL too.
    let own = broker.iter().flat_map(|url| ["-b".to_owned(), url.clone()]);
    let of_app: Vec<_> = words[..at].iter().cloned().chain(own).chain([words[at].clone()]).collect();
    let url = match broker.or(globals.broker).filter(|_| !globals.has_app) {
        Some(url) => url,
        None => python::broker(&of_app)
            .ok_or_else(|| usage("There is no broker. Name it with -b, -A or CELERY_BROKER_URL."))??,
    };
    let transport = transport(&url)?;
    if sql {
        let script = admin::script(&transport, role.as_deref())
            .map_err(|reason| usage(&format!("{reason}; name the role with --role")))?;
        std::io::stdout().write_all(script.as_bytes()).context("cannot write to standard output")?;
    } else {
        parts::on_one_thread(|| migrate(&transport))??;
    }
    Ok(ExitCode::SUCCESS)
}

fn transport(url: &str) -> Result<PostgresTransport> {
    ensure!(split(url).len() == 1, "the broker has several URLs; name one of them with -b");
    let transport: PostgresTransport = url.parse()?;
    transport.ignored().iter().for_each(|setting| eprintln!("celeriac: the broker ignores {setting}"));
    Ok(transport)
}

async fn migrate(transport: &PostgresTransport) -> Result<()> {
    let (schema, url) = (transport.schema().name(), transport.display_url());
    say(&match Admin::open(transport).await?.migrate().await? {
        Migration::Installed(version) => {
            format!("Installed version {version} of the schema {schema} in {url}")
        }
        Migration::Found(version) => {
            format!("Nothing to do: the schema {schema} in {url} has version {version}")
        }
    });
    Ok(())
}

fn usage(reason: &str) -> anyhow::Error {
    anyhow!(Command::command().error(ErrorKind::MissingRequiredArgument, reason))
}
