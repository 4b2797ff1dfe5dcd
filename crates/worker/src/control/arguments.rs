//! Reads the arguments of commands, with the errors that Python raises for wrong ones.

use celeriac_protocol::{Map, Value};

use super::error::{CommandError, invalid, other};

/// The most items of a list that are used.
const ITEMS: usize = 50_000;

/// The keyword arguments of a command.
#[derive(Debug, Clone, Default)]
pub struct Arguments(pub(super) Map);

impl Arguments {
    /// Removes an argument. A missing one is `None`, as in Python.
    pub fn take(&mut self, name: &str) -> Value {
        self.0.remove(name).unwrap_or_default()
    }

    /// The arguments that were not removed.
    pub fn rest(self) -> Map {
        self.0
    }

    /// Whether an argument is true in Python.
    pub(super) fn flag(&mut self, name: &str) -> bool {
        self.take(name).is_true()
    }

    pub(super) fn text(&mut self, name: &str) -> Result<String, CommandError> {
        self.optional_text(name)?.ok_or_else(|| wrong(name, "str", &Value::Null))
    }

    pub(super) fn optional_text(&mut self, name: &str) -> Result<Option<String>, CommandError> {
        match self.take(name) {
            Value::Null => Ok(None),
            Value::String(text) => Ok(Some(text)),
            found => Err(wrong(name, "str", &found)),
        }
    }

    /// A whole number of at least 0, if there is one.
    pub(super) fn optional_count(&mut self, name: &str) -> Result<Option<usize>, CommandError> {
        match self.take(name) {
            Value::Null => Ok(None),
            Value::Int(number) => usize::try_from(number)
                .map(Some)
                .map_err(|_| invalid(format!("{name} must not be negative: {number}"))),
            found => Err(CommandError::Argument(format!(
                "'{}' object cannot be interpreted as an integer",
                type_name(&found)
            ))),
        }
    }
}

/// The items of a list, up to a limit, or the value itself (`celery/utils/functional.py`, `maybe_list`).
pub(super) fn maybe_list(value: Value) -> Vec<Value> {
    match value {
        Value::Null => Vec::new(),
        Value::List(mut items) => {
            items.truncate(ITEMS);
            items
        }
        value => vec![value],
    }
}

/// The error for an argument of the wrong type.
pub(super) fn wrong(name: &str, wanted: &str, found: &Value) -> CommandError {
    CommandError::Argument(format!("{name} must be {wanted}, not {}", type_name(found)))
}

/// Python's error for a value without this attribute.
pub(super) fn no_attribute(found: &Value, attribute: &str) -> CommandError {
    other("AttributeError", format!("'{}' object has no attribute '{attribute}'", type_name(found)))
}

/// The name of a value's type in Python.
pub(super) fn type_name(value: &Value) -> &'static str {
    if value.is_null() { "NoneType" } else { value.type_name() }
}

/// The beginning of a text, which is short enough for a log line or an answer.
pub(super) fn cut(text: &str) -> &str {
    text.char_indices().nth(1024).map_or(text, |(end, _)| &text[..end])
}
