//! The values of options (`celery/bin/base.py`, the parameter types).

use celeriac_protocol::codec::{self, Accept, Foreign, Serializer};
use celeriac_protocol::{EncodedBody, Map, Value};
pub(super) use celeriac_worker::settings::text::{number, seconds};
use celeriac_worker::settings::{host, text};
use chrono::{DateTime, Utc};

use super::node;
use crate::Expires;

/// Words with commas between them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct List(pub Vec<String>);

#[derive(Debug, Clone, PartialEq)]
pub(super) struct Array(pub Vec<Value>);

/// The bounds of `--autoscale`, larger first.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Autoscale {
    pub max: usize,
    pub min: usize,
}

pub(super) fn list(text: &str) -> Result<List, String> {
    Ok(List(text::list(text)))
}

pub(super) fn node_name(text: &str) -> Result<String, String> {
    node::node_name(text, &host())
}

pub(super) fn time(text: &str) -> Result<DateTime<Utc>, String> {
    celeriac_protocol::time::parse(text).ok_or_else(|| "expected a time in ISO 8601".to_owned())
}

pub(super) fn expires(text: &str) -> Result<Expires, String> {
    match number::<f64>(text) {
        Ok(_) => seconds(text).map(Expires::After),
        Err(_) => time(text).map(Expires::At),
    }
}

pub(super) fn json_array(text: &str) -> Result<Array, String> {
    match json(text)? {
        Value::List(items) => Ok(Array(items)),
        _ => Err(format!("{text} was not an array")),
    }
}

pub(super) fn json_object(text: &str) -> Result<Map, String> {
    match json(text)? {
        Value::Map(map) => Ok(map),
        _ => Err(format!("{text} was not an object")),
    }
}

fn json(text: &str) -> Result<Value, String> {
    let json = Serializer::Json;
    let body = EncodedBody {
        content_type: json.content_type().to_owned(),
        content_encoding: json.content_encoding().to_owned(),
        compression: None,
        data: text.to_owned().into(),
    };
    codec::decode(&body, &Accept::default().with_foreign(Foreign::Keep)).map_err(|error| error.to_string())
}

pub(super) fn autoscale(text: &str) -> Result<Autoscale, String> {
    let bounds: Result<Vec<usize>, _> = text.split(',').map(number).collect();
    match bounds.as_deref() {
        Ok([one]) => Ok(Autoscale { max: *one, min: 0 }),
        Ok([one, other]) => Ok(Autoscale { max: *one.max(other), min: *one.min(other) }),
        _ => Err("expected one whole number, or two separated by a comma".to_owned()),
    }
}

/// Parses a file mode, octal if it starts with 0 (`celery/platforms.py`, `DaemonContext`).
///
/// # Errors
/// When the text is no file mode.
pub fn umask(text: &str) -> Result<u32, String> {
    let base = if text.starts_with('0') { 8 } else { 10 };
    // Python allows the prefix `0o`.
    let digits = match text.strip_prefix("0o").or(text.strip_prefix("0O")) {
        Some(rest) if !rest.is_empty() => format!("0{rest}"),
        _ => text.to_owned(),
    };
    number::<String>(&digits)
        .ok()
        .and_then(|digits| u32::from_str_radix(&digits, base).ok())
        .filter(|mask| *mask <= 0o777)
        .ok_or_else(|| "expected a file mode, such as 022".into())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn expiry_is_seconds_or_a_time() {
        assert_eq!(expires("10"), Ok(Expires::After(Duration::from_secs(10))));
        assert!(matches!(expires("2030-01-01T00:00:00"), Ok(Expires::At(_))));
        assert!(expires("tomorrow").is_err());
    }

    #[test]
    fn arguments_are_json_of_the_right_shape() {
        assert_eq!(json_array("[1]").unwrap().0, [Value::from(1)]);
        assert_eq!(json_array("{}").unwrap_err(), "{} was not an array");
        assert!(json_object("[").is_err());
        assert!(json_array(&"[".repeat(100_000)).is_err(), "nesting is bounded");
    }

    #[test]
    fn autoscale_takes_its_bounds_in_any_order() {
        assert_eq!(autoscale("3,10"), Ok(Autoscale { max: 10, min: 3 }));
        assert_eq!(autoscale("10,3"), autoscale("3,10"));
        assert_eq!(autoscale("4"), Ok(Autoscale { max: 4, min: 0 }));
        assert!(autoscale("1,2,3").is_err());
    }

    #[test]
    fn a_umask_is_octal_when_it_starts_with_zero() {
        assert_eq!((umask("022"), umask("18")), (Ok(0o22), Ok(18)));
        assert_eq!((umask("0o22"), umask("0_22")), (Ok(0o22), Ok(0o22)));
        assert!(umask("09").is_err() && umask("99999").is_err());
    }
}
