//! The command `celeriac`.
//!
//! `commands.rs` has the table of all commands. `python.rs` runs those of a Python app, `check.rs`, `monitor.rs`,
//! `export.rs`, `demo.rs`, `postgres.rs` and `redis.rs` are celeriac's own.
//! `help.rs` completes `--help`, and `page.rs` generates `docs/reference/command-line.md`.

mod allocator;
mod check;
mod commands;
mod demo;
mod export;
mod help;
mod monitor;
#[cfg(test)]
mod page;
mod postgres;
mod print;
mod python;
mod redis;
mod version;

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::Result;
use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};

/// Celery's worker, rewritten in Rust.
#[derive(Debug, Parser)]
#[command(name = "celeriac", version = version::VERSION, arg_required_else_help = true)]
#[command(override_usage = "celeriac [-A APP | -b URL] <COMMAND>", after_help = help::FOOTER)]
struct Cli {
    /// The Celery app: a module, or module:name.
    #[arg(short = 'A', long)]
    app: Option<String>,
    /// The broker's URL.
    #[arg(short, long, value_name = "URL")]
    broker: Option<String>,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run a command that starts its own Celery worker, such as Airflow, with celeriac as that worker.
    #[command(display_order = 2)]
    Run {
        /// The command and its arguments.
        #[arg(required = true, trailing_var_arg = true)]
        command: Vec<OsString>,
    },
    /// Hash every file of a folder on three workers, one of which is killed. It needs no server.
    #[command(display_order = 100)]
    Demo {
        /// The folder; .git folders, caches, symbolic links and other file systems are left out.
        #[arg(default_value = ".")]
        folder: PathBuf,
        /// Then keep the cluster running with sample tasks, and show it in a browser.
        #[arg(long)]
        monitor: bool,
        /// The port of the monitor.
        #[arg(long, default_value_t = 5555, requires = "monitor")]
        port: u16,
    },
    /// Inspect a Redis server that is used as a broker.
    #[command(display_order = 100)]
    Redis {
        #[command(subcommand)]
        command: redis::Command,
    },
    /// One of the demo's workers.
    #[command(hide = true)]
    DemoWorker {
        /// Where the broker and the result store are.
        dir: PathBuf,
        /// The worker's name.
        name: String,
        /// Run the sample tasks too, and send events.
        #[arg(long)]
        monitored: bool,
    },
    /// The demo's worker for Python tasks.
    #[command(hide = true)]
    DemoPython {
        /// Where the app is, the broker and the result store.
        dir: PathBuf,
        /// The interpreter.
        python: String,
    },
}

fn main() -> ExitCode {
    let args = help::rewrite_help(std::env::args_os().collect());
    let words: Vec<_> = args.iter().skip(1).map(|word| word.to_string_lossy().into_owned()).collect();
    // `commands::run` returns `None` for a command line that clap has to parse, as a `Cli`.
    if let Some(code) = commands::run(&args, &words) {
        return code;
    }
    // An app without a command gets the help, as with Celery.
    if python::command(&words).is_none()
        && let Ok(given) = python::parse::parse(&words)
        && given.app.get("app").is_some()
    {
        let is_version = given.flag("version");
        let mut command = help::add_celery_commands(Cli::command());
        print!("{}", if is_version { command.render_version() } else { command.render_help().to_string() });
        return ExitCode::SUCCESS;
    }
    let args = match with_broker_of_app(&words) {
        Some(Ok(words)) => words.into_iter().map(OsString::from).collect(),
        Some(Err(code)) => return code,
        None => args,
    };
    let matches = help::add_celery_commands(Cli::command()).get_matches_from(args);
    let cli = Cli::from_arg_matches(&matches).unwrap_or_else(|error| error.exit());
    run(cli).unwrap_or_else(|error| {
        eprintln!("celeriac: {error:#}");
        ExitCode::FAILURE
    })
}

/// Adds the broker of the app to a command line of `redis` that has an app and no broker. `None` for all others.
fn with_broker_of_app(words: &[String]) -> Option<Result<Vec<String>, ExitCode>> {
    let has_broker = |word: &String| word.starts_with("-b") || word.starts_with("--broker");
    let (at, name) = python::command(words)?;
    if name != "redis" || words.iter().any(has_broker) {
        return None;
    }
    let with = |url| [&["celeriac".to_owned(), "-b".to_owned(), url], &words[at..]].concat();
    Some(python::broker(words)?.map(with).map_err(|stop| stop.report()))
}

fn run(cli: Cli) -> Result<ExitCode> {
    match cli.command {
        Command::Run { command } => python::run::run(&command),
        Command::Redis { command } => redis::run(&command, cli.broker),
        Command::Demo { folder, monitor, port } => demo::run(&folder, monitor.then_some(port)),
        Command::DemoWorker { dir, name, monitored } => demo::worker::run(&dir, &name, monitored),
        Command::DemoPython { dir, python } => demo::python::worker(&dir, &python),
    }
}
