//! The app's own remote control commands.

use super::fields::Fields;

/// A remote control command of the app.
#[derive(Debug, Clone, PartialEq)]
pub struct Command {
    /// Another name for it.
    pub alias: Option<String>,
    /// Whether it only reads (`inspect`).
    pub inspects: bool,
}

impl Command {
    pub(super) fn read(command: &Fields<'_>) -> Self {
        Command {
            alias: command.text("alias"),
            inspects: command.text("type").is_some_and(|kind| kind == "inspect"),
        }
    }
}
