//! Adds Celery's commands to clap. They parse their own arguments: clap only lists them in `--help`, and
//! suggests them after typing errors.

use std::ffi::OsString;

use clap::Command;

use crate::commands::described;

/// The text at the end of `--help`.
pub const FOOTER: &str = "\
worker, check and beat need an app. Commands that need a broker take its URL, an app, or CELERY_BROKER_URL. Celery's
other commands (shell, ...) are run by the app's own Celery: celeriac -A APP COMMAND.";

/// Adds Celery's commands before the program's own.
pub fn add_celery_commands(own: Command) -> Command {
    own.subcommands(
        described().enumerate().map(|(at, (name, about))| Command::new(name).about(about).display_order(at)),
    )
}

/// Turns `help COMMAND` into `COMMAND --help` for Celery's commands.
pub fn rewrite_help(mut args: Vec<OsString>) -> Vec<OsString> {
    let asked = args.get(1).is_some_and(|word| word == "help");
    if asked && args.get(2).is_some_and(|word| described().any(|(name, _)| word == name)) {
        args.remove(1);
        args.insert(2, "--help".into());
    }
    args
}
