//! Runs commands by the app's own Celery.

use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, ExitCode};

use anyhow::anyhow;
use celeriac_python::host::find_python;

use super::error::Stop;
use super::parse;

/// The program `celery`, with this name in its messages, wherever it is installed. The queues of remote
/// control and events are exclusive, as they are since Celery 5.7, because RabbitMQ may refuse others that
/// are not durable. Their commands use the broker of `celeriac_control_url`, without the other one's options.
/// The current folder is last in the module path until Celery is imported, so that it hides none of Celery's modules.
const PROGRAM: &str = "
import os, sys
sys.argv[0] = 'celery'
others, current = [*filter(None, sys.path)], [os.getcwd()] if '' in sys.path else []
sys.path[:] = others + current
try:
    from celery.__main__ import main
except ModuleNotFoundError as error:
    sys.exit(f'Error: {sys.executable} has no Celery ({error}).\\n'
             'Activate the virtual environment of the app, or name its interpreter: --python PATH.')
from celery.bin import celery
import click
sys.path[:] = current + [entry for entry in sys.path if entry not in current]
COMMANDS = {'inspect', 'control', 'status', 'events', 'flower'}
class Context(celery.CLIContext):
    def __init__(self, app, *args, **kwargs):
        super().__init__(app, *args, **kwargs)
        if COMMANDS.intersection(sys.argv):
            for kind in ('control_queue', 'event_queue'):
                app.conf[kind + '_exclusive'] = not app.conf.get(kind + '_durable')
            name = 'CELERIAC_CONTROL_URL'
            url = os.environ.get(name) or app.conf.get(name.lower()) or app.conf.get(name)
            if url and click.get_current_context().invoked_subcommand in COMMANDS:
                os.environ.update(CELERY_BROKER_URL=url, CELERY_BROKER_READ_URL=url, CELERY_BROKER_WRITE_URL=url)
                app.connection_for_read = app.connection_for_write = app.connection = lambda *_, **options: (
                    app.amqp.Connection(url, **options))
celery.CLIContext = Context
main()
";

/// Replaces this process by the command `celery` with the same words. `at` is the position of the command.
pub fn run(words: &[String], at: usize) -> Result<ExitCode, Stop> {
    let (globals, rest) = words.split_at(at);
    let given = parse::parse(globals).map_err(Stop::Usage)?;
    let python = find_python(given.text("executable").map(Path::new))?;
    let error =
        Command::new(&python).args(["-c", PROGRAM]).args(without_interpreter(globals)).args(rest).exec();
    Err(anyhow!("cannot run {}: {error}", python.display()).into())
}

/// The global options without the one for the interpreter, which Celery does not have.
fn without_interpreter(globals: &[String]) -> Vec<&String> {
    let mut words = globals.iter();
    let mut kept = Vec::new();
    while let Some(word) = words.next() {
        match word.strip_prefix("--").map(|name| name.split_once('=').map_or(name, |(name, _)| name)) {
            Some("python" | "executable") => {
                if !word.contains('=') {
                    words.next();
                }
            }
            _ => kept.push(word),
        }
    }
    kept
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_option_for_the_interpreter_is_removed() {
        for line in ["--python p -A x", "--python=p -A x", "-A x --executable p"] {
            let words: Vec<_> = line.split(' ').map(str::to_owned).collect();
            assert_eq!(without_interpreter(&words), ["-A", "x"], "{line}");
        }
    }
}
