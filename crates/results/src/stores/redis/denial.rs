//! Adds the command and the keys to a *denial*: an error by which Redis's access control (ACL) refuses a command.
//! Redis's own text names no key or channel, and before 7.2 not the command within a script either.

use redis::{Arg, Cmd, Value};

use super::connection::Connection;
use crate::Error;

/// Sends a command whose first argument is its key. If Redis denies it, the error names both.
pub(super) async fn run(connection: &Connection, command: &Cmd) -> Result<Value, Error> {
    connection.run(command).await.map_err(|error| of_command(error, command))
}

/// Adds the command and its first key to a denial.
pub(super) fn of_command(error: Error, command: &Cmd) -> Error {
    name(error, |_| words(command).take(2).collect::<Vec<_>>().join(" "))
}

/// Adds the keys of a script's call to a denial, and the commands in the line at which the script failed.
pub(super) fn of_script(error: Error, code: &str, call: &Cmd) -> Error {
    name(error, |reason| {
        // `EVAL script count key... argument...`
        let mut words = words(call).skip(2);
        let count = words.next().and_then(|count| count.parse().ok()).unwrap_or(0);
        let keys = words.take(count).collect::<Vec<_>>().join(", ");
        // The commands are the quoted words in the first argument of each `redis.call(...)` in the failed line. After a
        // split at the quotes, every second piece is such a word.
        let calls = failed_line(code, reason).unwrap_or_default().split("call(").skip(1);
        let quoted = calls
            .flat_map(|call| call.split(',').take(1))
            .flat_map(|name| name.split('\'').skip(1).step_by(2));
        match quoted.collect::<Vec<_>>().join(" or ") {
            commands if commands.is_empty() => format!("a script with {keys}"),
            commands => format!("{commands} with {keys}"),
        }
    })
}

/// If the error is a denial, adds what was denied. `subject` returns that, given the text of Redis's error.
pub(super) fn name(error: Error, subject: impl FnOnce(&str) -> String) -> Error {
    let signs = ["NOPERM", "NoPerm", "The user executing the script", "ACL failure in script"];
    match error {
        Error::Unavailable { store, reason } if signs.iter().any(|sign| reason.contains(sign)) => {
            let reason = format!("the user may not use {} ({reason})", subject(&reason));
            Error::Unavailable { store, reason }
        }
        error => error,
    }
}

fn words(command: &Cmd) -> impl Iterator<Item = String> {
    command.args_iter().filter_map(|word| match word {
        Arg::Simple(word) => Some(String::from_utf8_lossy(word).into_owned()),
        _ => None,
    })
}

/// The line of the script that an error names by `user_script:NUMBER`.
fn failed_line<'a>(code: &'a str, reason: &str) -> Option<&'a str> {
    let (_, place) = reason.rsplit_once("user_script:")?;
    let number: usize =
        place.trim_start().split(|letter: char| !letter.is_ascii_digit()).next()?.parse().ok()?;
    code.lines().nth(number.checked_sub(1)?)
}
