//! Standard output of a command.

use std::borrow::Cow;
use std::io::{self, IsTerminal, Write};

/// Standard output, plain or in colours.
#[derive(Debug, Clone, Copy)]
pub struct Console {
    /// Whether there are colours.
    pub colours: bool,
    /// Whether to print only what was asked for.
    pub quiet: bool,
}

/// Whether the user allows colours.
pub(super) fn colours_allowed(no_color: bool) -> bool {
    !no_color && std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty())
}

impl Console {
    /// Colours are used on terminals, if the user allows them.
    pub fn new(no_color: bool, quiet: bool) -> Self {
        Console { colours: colours_allowed(no_color) && io::stdout().is_terminal(), quiet }
    }

    /// Writes a line. It is no error if nobody reads any more.
    pub fn say(self, line: &str) {
        let _ = self.write(line);
    }

    /// Writes a line.
    ///
    /// # Errors
    /// `BrokenPipe` when nobody reads any more.
    pub fn write(self, line: &str) -> io::Result<()> {
        let mut out = io::stdout().lock();
        writeln!(out, "{line}")?;
        out.flush()
    }

    /// The text in a colour (an SGR code), if there are colours.
    pub fn paint(self, text: &str, colour: &str) -> String {
        if self.colours { format!("\x1b[{colour}m{text}\x1b[0m") } else { text.to_owned() }
    }
}

/// Escapes all control characters but line breaks and tabs.
pub(super) fn clean(text: &str) -> Cow<'_, str> {
    escape_controls(text, &['\n', '\t'])
}

/// Escapes the control characters that are not `kept`: text from elsewhere must not control the terminal.
pub fn escape_controls<'a>(text: &'a str, kept: &[char]) -> Cow<'a, str> {
    let is_escaped = |char: char| char.is_control() && !kept.contains(&char);
    if !text.contains(is_escaped) {
        return Cow::Borrowed(text);
    }
    let shown = text
        .chars()
        .map(|char| if is_escaped(char) { char.escape_default().to_string() } else { char.to_string() });
    Cow::Owned(shown.collect())
}

/// The noun for a count: `queue` or `queues` (`celery/utils/text.py`, `pluralize`).
pub fn plural(count: u64, noun: &str) -> String {
    if count > 1 { format!("{noun}s") } else { noun.to_owned() }
}
