//! `result ID` (`celery/bin/result.py`).

use celeriac_protocol::codec::{self, Serializer};
use celeriac_protocol::{Value, repr};

use super::args::TaskResult;
use super::console::Console;
use super::error::Error;
use crate::{App, ResultError};

/// Waits for a result and prints it; with `--traceback`, prints the current traceback without waiting.
pub(super) async fn run(app: &App, console: Console, options: &TaskResult) -> Result<(), Error> {
    let result = app.result::<Value>(&options.id);
    if options.traceback {
        let meta = result.meta().await?;
        console.say(meta.traceback.as_deref().unwrap_or_default().trim_end());
        return Ok(());
    }
    let outcome = result.get().await;
    if let Err(ResultError::Task { traceback: Some(traceback), .. }) = &outcome {
        eprintln!("{}", traceback.trim_end());
    }
    console.say(&shown(&outcome?));
    Ok(())
}

/// Formats as Python's `str`, but lists and dicts as JSON, which other programs can read.
fn shown(value: &Value) -> String {
    match value {
        Value::Null => String::new(),
        Value::String(text) | Value::DateTime(text) | Value::Date(text) | Value::Time(text) => text.clone(),
        Value::Decimal(text) | Value::Uuid(text) => text.clone(),
        Value::List(_) | Value::Map(_) => match codec::encode(value, Serializer::Json, None) {
            Ok(body) => String::from_utf8_lossy(&body.data).into_owned(),
            Err(error) => error.to_string(),
        },
        scalar => repr::value(scalar),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_shown_for_people_and_for_programs() {
        assert_eq!(shown(&Value::from("héllo")), "héllo");
        assert_eq!(shown(&Value::Bool(true)), "True");
        assert_eq!(shown(&Value::Null), "");
        assert_eq!(shown(&Value::List(vec![Value::from(1), Value::from("a")])), r#"[1,"a"]"#);
    }
}
