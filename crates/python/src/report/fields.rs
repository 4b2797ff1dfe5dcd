//! Reads values as users of Python write them: any non-empty value is true, any number may be a duration.

use std::collections::HashMap;
use std::fmt::Display;
use std::time::Duration;

use celeriac_protocol::{Map, Value};

use super::error::ReportError;

/// A dict and its name. A missing value reads as `None`, since older versions of Celery have fewer settings.
pub(crate) struct Fields<'a> {
    name: String,
    map: &'a Map,
}

impl<'a> Fields<'a> {
    /// Fails unless the value is a dict.
    pub(crate) fn of(name: &str, value: &'a Value) -> Result<Self, ReportError> {
        let wrong = || ReportError {
            name: name.to_owned(),
            reason: format!("expected a dict, not {}", value.type_name()),
        };
        Ok(Fields::new(name, value.as_map().ok_or_else(wrong)?))
    }

    pub(crate) fn new(name: &str, map: &'a Map) -> Self {
        Fields { name: name.to_owned(), map }
    }

    /// The value of this name, which has to be a dict.
    pub(crate) fn part(&self, name: &str) -> Result<Fields<'a>, ReportError> {
        Fields::of(name, self.value(name))
    }

    /// The same dict, by another name in errors.
    pub(crate) fn named(&self, name: &str) -> Self {
        Fields::new(name, self.map)
    }

    /// All values, which have to be dicts.
    pub(crate) fn parts(&self) -> impl Iterator<Item = (String, Result<Fields<'a>, ReportError>)> {
        self.map.iter().map(|(name, value)| (name.to_owned(), Fields::of(name, value)))
    }

    pub(crate) fn value(&self, name: &str) -> &'a Value {
        self.map.get(name).unwrap_or(&Value::Null)
    }

    pub(crate) fn truth(&self, name: &str) -> bool {
        self.value(name).is_true()
    }

    pub(crate) fn optional_truth(&self, name: &str) -> Option<bool> {
        Some(self.value(name)).filter(|value| !value.is_null()).map(Value::is_true)
    }

    /// Text, if it is not empty.
    pub(crate) fn text(&self, name: &str) -> Option<String> {
        self.value(name).as_str().filter(|text| !text.is_empty()).map(str::to_owned)
    }

    pub(crate) fn list(&self, name: &str) -> &'a [Value] {
        self.value(name).as_list().unwrap_or_default()
    }

    pub(crate) fn texts(&self, name: &str) -> Vec<String> {
        self.list(name).iter().filter_map(Value::as_str).map(str::to_owned).collect()
    }

    /// A whole number. It may be text, since settings at the end of the command line are.
    pub(crate) fn number<T: TryFrom<i64>>(&self, name: &str) -> Result<Option<T>, ReportError> {
        let value = self.value(name);
        if value.is_null() {
            return Ok(None);
        }
        let number = match value {
            Value::String(text) => text.trim().parse().ok(),
            Value::Bool(truth) => Some(i64::from(*truth)),
            // Below 1e15, a float holds every whole number exactly.
            Value::Float(float) if float.fract() == 0.0 && float.abs() < 1e15 => Some(*float as i64),
            value => value.as_i64(),
        };
        let number = number.and_then(|number| T::try_from(number).ok());
        number.map(Some).ok_or_else(|| {
            self.wrong(
                name,
                format!("expected a whole number within the setting's range, not {}", shown(value)),
            )
        })
    }

    /// A duration: a number of seconds or a `timedelta`.
    pub(crate) fn seconds(&self, name: &str) -> Result<Option<Duration>, ReportError> {
        let value = self.value(name);
        if value.is_null() {
            return Ok(None);
        }
        let seconds = match value {
            Value::String(text) => text.trim().parse().ok(),
            // Python reports a `timedelta` as `{"__seconds__": seconds}`.
            Value::Map(map) => map.get("__seconds__").and_then(Value::as_f64),
            value => value.as_f64(),
        };
        let time = seconds.and_then(|seconds| Duration::try_from_secs_f64(seconds).ok());
        time.map(Some)
            .ok_or_else(|| self.wrong(name, format!("expected a number of seconds, not {}", shown(value))))
    }

    /// An error about one value. It names this dict too, unless that is `conf`, whose keys users know as settings.
    pub(crate) fn wrong(&self, name: &str, reason: impl Display) -> ReportError {
        let name = if self.name == "conf" { name.to_owned() } else { format!("{}: {name}", self.name) };
        ReportError { name, reason: reason.to_string() }
    }

    pub(crate) fn into_map(self) -> Map {
        self.map.clone()
    }

    pub(crate) fn into_texts(self) -> HashMap<String, String> {
        let text = |(name, value): (&str, &Value)| Some((name.to_owned(), value.as_str()?.to_owned()));
        self.map.iter().filter_map(text).collect()
    }
}

/// The `repr` of a value. Python reports an object that is no plain data as `{"__repr__": text}`.
pub(super) fn shown(value: &Value) -> String {
    let marked = value.as_map().and_then(|map| map.get("__repr__")?.as_str());
    marked.map_or_else(|| celeriac_protocol::repr::value(value), str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_read_as_users_of_python_write_them() {
        let delta = Map::from_iter([("__seconds__", Value::Float(1.5))]);
        let map = Map::from_iter([
            ("int", Value::Int(3)),
            ("float", Value::Float(2.5)),
            ("text", "7".into()),
            ("delta", delta.into()),
            ("no", Value::Null),
            ("word", "soon".into()),
            ("less", Value::Int(-1)),
        ]);
        let value = Value::from(map);
        let fields = Fields::of("conf", &value).unwrap();
        for (name, seconds) in [("int", 3.0), ("float", 2.5), ("text", 7.0), ("delta", 1.5)] {
            assert_eq!(fields.seconds(name), Ok(Some(Duration::from_secs_f64(seconds))), "{name}");
        }
        for none in ["no", "absent"] {
            assert_eq!((fields.seconds(none), fields.number::<u16>(none)), (Ok(None), Ok(None)), "{none}");
        }
        assert_eq!((fields.number("int"), fields.number("text")), (Ok(Some(3_u16)), Ok(Some(7_u16))));
        assert!(fields.truth("int") && !fields.truth("absent") && fields.optional_truth("no").is_none());
        for name in ["word", "less"] {
            assert!(fields.seconds(name).is_err() && fields.number::<u16>(name).is_err(), "{name}");
        }
        assert_eq!(
            fields.seconds("word").unwrap_err().to_string(),
            "word: expected a number of seconds, not 'soon'"
        );
    }
}
