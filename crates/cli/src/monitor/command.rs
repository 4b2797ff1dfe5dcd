//! Parses and runs the commands of the crate `celeriac_monitor`, with or without a Python app.

use std::io;

use celeriac::cli::parts::{self, Format, Level};
use celeriac_monitor::{Client, Error, FailedCommand, LimitsCommand, Options, Server, ShowCommand};
use clap::Parser;

use crate::print::say;

pub enum Command {
    Monitor(Box<Options>),
    Failed(FailedCommand),
    Limits(LimitsCommand),
    Show(ShowCommand),
}

/// All commands, for the manual.
#[cfg(test)]
pub fn commands() -> [clap::Command; 4] {
    use clap::CommandFactory;
    [Options::command(), FailedCommand::command(), LimitsCommand::command(), ShowCommand::command()]
}

impl Command {
    /// Reads the words from the command on.
    pub fn parse(words: &[String]) -> Result<Self, clap::Error> {
        let (name, rest) = words.split_first().map_or(("", words), |(name, rest)| (name, rest));
        let line = [format!("celeriac {name}")].into_iter().chain(rest.iter().cloned());
        match name {
            "failed" => FailedCommand::try_parse_from(line).map(Command::Failed),
            "limits" => LimitsCommand::try_parse_from(line).map(Command::Limits),
            "show" => ShowCommand::try_parse_from(line).map(Command::Show),
            _ => Options::read(rest).map(|options| Command::Monitor(options.into())),
        }
    }

    /// Runs it until `stop` at the latest, prints its error, and returns the exit code.
    pub async fn run(self, client: Client, stop: impl Future<Output = ()>) -> u8 {
        let (level, format) = match self {
            Command::Monitor(_) => (Level::Info, Format::default()),
            _ => (Level::Warning, Format::parse("%(message)s")),
        };
        if let Ok(log) = parts::open_log(level, format, None, false) {
            let _ = tracing::subscriber::set_global_default(log.lines());
        }
        let outcome = match self {
            Command::Monitor(options) => serve(client, *options, stop).await.map(|()| 0),
            Command::Failed(command) => command.run(&client, &mut io::stdout(), stop).await.map(|()| 0),
            Command::Limits(command) => command.run(&client, &mut io::stdout(), stop).await.map(|()| 0),
            Command::Show(command) => command.run(&client, &mut io::stdout(), stop).await,
        };
        outcome.unwrap_or_else(|error| {
            eprintln!("Error: {error}");
            if matches!(error, Error::Usage(_)) { 2 } else { 1 }
        })
    }
}

async fn serve(client: Client, options: Options, stop: impl Future<Output = ()>) -> Result<(), Error> {
    let server = Server::open(client, options).await?;
    say(&format!("The monitor is at {}", server.url()));
    server.run_until(stop).await;
    Ok(())
}
