//! Finds a date, decimal or the like whose text Python refuses. One such value makes a whole message unreadable there.

use super::{Value, ValueError};
use crate::{repr, time};

impl Value {
    /// Checks, recursively, the values that hold text, which a Rust program can set to anything.
    ///
    /// # Errors
    /// For an invalid `Decimal`, date, time, `UUID` or big integer.
    #[doc(hidden)]
    pub fn check(&self) -> Result<(), ValueError> {
        let (text, is_valid) = match self {
            Value::List(items) => return items.iter().try_for_each(Value::check),
            Value::Map(map) => return map.iter().try_for_each(|(_, value)| value.check()),
            Value::BigInt(text) => (text, is_digits(text.strip_prefix('-').unwrap_or(text))),
            Value::Decimal(text) => (text, is_decimal(text)),
            // kombu reads a date as a datetime.
            Value::DateTime(text) | Value::Date(text) => (text, is_datetime(text)),
            // A time is valid if it is valid on an arbitrary day.
            Value::Time(text) => (text, is_datetime(&format!("2000-01-02T{text}"))),
            Value::Uuid(text) => (text, uuid::Uuid::try_parse(text).is_ok()),
            _ => return Ok(()),
        };
        let error = || {
            ValueError(format!("{} is not a valid {}", repr::value(&text.as_str().into()), self.type_name()))
        };
        is_valid.then_some(()).ok_or_else(error)
    }
}

fn is_digits(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit())
}

/// Whether `Decimal()` accepts the text: a float with optional underscores, or `NaN` or `sNaN` with optional digits.
fn is_decimal(text: &str) -> bool {
    let text = text.trim().replace('_', "").to_ascii_lowercase();
    let word =
        text.strip_prefix(['+', '-']).unwrap_or(&text).trim_end_matches(|one: char| one.is_ascii_digit());
    text.parse::<f64>().is_ok() || matches!(word, "nan" | "snan")
}

/// Whether `datetime.fromisoformat` accepts the text. Beyond [`time::parse`], it takes offsets with seconds, times
/// whose offset moves them out of the years 1 to 9999, and dates without hyphens.
fn is_datetime(text: &str) -> bool {
    let has_offset = |(local, offset): (&str, &str)| {
        local.contains(':') && time::parse(local).is_some() && offset.split([':', '.']).all(is_digits)
    };
    time::parse(text).is_some()
        || text.rsplit_once(['+', '-']).is_some_and(has_offset)
        || chrono::NaiveDate::parse_from_str(text, "%Y%m%d").is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_python_reads_is_valid() {
        let check = |kind: fn(String) -> Value, valid: &str, invalid: &str| {
            let is_valid = |text: &str| Value::List(vec![kind(text.to_owned())]).check().is_ok();
            valid.split('|').for_each(|text| assert!(is_valid(text), "{text}"));
            invalid.split('|').for_each(|text| assert!(!is_valid(text), "{text}"));
        };
        check(Value::Decimal, "1.50|-0E-8|1E+999| 1_000 |.5|-Infinity|sNaN12", "1,50||.|1e|$1|--1");
        check(
            Value::DateTime,
            "2024-03-01T12:00:00.000120|2024-03-01 12:00Z|1880-01-01T00:00:00+00:53:28|0001-01-01T00:00:00+01:00",
            "2024-02-30T00:00:00|2024-03-01 12:00:00 UTC|today",
        );
        check(Value::Date, "2024-03-01|20240301", "01.03.2024|2024-03-01-5");
        check(Value::Time, "01:02|01:02:03.5+01:00", "25:00|");
        check(Value::Uuid, &"a".repeat(32), "a");
        check(Value::BigInt, "-18446744073709551616", "1e30|-");
    }
}
