//! Prints plain text to standard output.

use celeriac::cli::parts::{Console, escape_controls};

/// Prints a line. It is no error if nobody reads the output any more.
pub fn say(line: &str) {
    Console::new(true, false).say(line);
}

/// Escapes all control characters, also line breaks.
pub fn clean(text: &str) -> String {
    escape_controls(text, &[]).into_owned()
}
