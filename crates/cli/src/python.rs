//! The command line of Python Celery apps. `commands.rs` says which file runs a command.
//!
//! | file | purpose |
//! |---|---|
//! | `parse`, `options` | read the command line, print `--help` |
//! | `worker`, `start_message` | start the messenger, and become the app's main process |
//! | `run` | lets another command start the worker |
//! | `messenger` | the process that talks to the broker |
//! | `beat` | the scheduler, and its messenger |
//! | `failover`, `credentials`, `inherited`, `link` | what several messengers need |
//! | `system` | checks what the operating system must provide |
//! | `detach`, `init` | background, process 1 of a container |
//! | `multi` | starts and stops several workers |
//! | `celery`, `plugin`, `broker` | every other command |

pub mod beat;
mod broker;
pub mod celery;
mod credentials;
mod detach;
pub mod error;
pub mod failover;
pub mod inherited;
mod init;
pub mod link;
pub mod messenger;
pub mod multi;
mod options;
pub mod parse;
pub mod plugin;
pub mod run;
pub mod start_message;
pub mod surroundings;
pub mod system;
pub mod worker;

use std::path::Path;

use celeriac::__private::variable;

pub use error::Stop;
#[cfg(test)]
pub use options::usage;
pub use parse::command;

/// The app and the servers that the global options (those before the command) or Celery's variables name.
pub struct Globals {
    pub has_app: bool,
    /// Whether Celery's default app gets settings from a module or a loader.
    pub has_config: bool,
    pub broker: Option<String>,
    pub result_backend: Option<String>,
}

impl Globals {
    pub fn read(globals: &[String]) -> Self {
        let given = parse::parse(globals).unwrap_or_default();
        let option = |key| given.app.get(key)?.as_str().map(str::to_owned);
        let text = |key, name| option(key).or_else(|| variable(name));
        // With `-b`, a `celeryconfig.py` in the folder is ignored, since its `broker_write_url` would overrule `-b`.
        let has_file = given.app.get("broker").is_none()
            && Path::new(given.text("workdir").unwrap_or(".")).join("celeryconfig.py").exists();
        Globals {
            has_app: text("app", "CELERY_APP").is_some(),
            has_config: text("config", "CELERY_CONFIG_MODULE").or(text("loader", "CELERY_LOADER")).is_some()
                || has_file,
            broker: text("broker", "CELERY_BROKER_URL"),
            result_backend: text("result_backend", "CELERY_RESULT_BACKEND"),
        }
    }

    /// Like `has_app`, but also counts the variable `APP`. Celery reads it, but it may be meant for another program.
    pub fn may_have_app(&self) -> bool {
        self.has_app || variable("APP").is_some()
    }
}

/// The URL of the app's broker, for a command with an app and without a broker. `None` without an app.
pub fn broker(words: &[String]) -> Option<Result<String, Stop>> {
    Some(urls(words)?.map(|urls| urls.broker))
}

/// The same for the limit store, which the app may lack.
pub fn limits_url(words: &[String]) -> Option<Result<String, Stop>> {
    urls(words)?.and_then(|urls| Ok(urls.limits?)).transpose()
}

fn urls(words: &[String]) -> Option<Result<broker::Urls, Stop>> {
    let (at, _) = parse::command(words)?;
    Globals::read(&words[..at]).may_have_app().then(|| broker::of(&words[..at]))
}

/// The URL of the second broker, for events and remote control. The environment takes precedence over the app.
pub fn control_url(of_app: Option<String>) -> Option<String> {
    variable("CELERIAC_CONTROL_URL").or(of_app)
}
