//! Reads and writes numbers, times and settings for people.

use std::time::Duration;

use celeriac_broker::url::sanitize;
use celeriac_protocol::Value;
use chrono::DateTime;

/// What stands for a value that is not known.
pub(crate) const NONE: &str = "–";
const MASK: &str = "********";
/// Settings whose names contain one of these are secret.
const SECRET: [&str; 11] =
    ["api", "token", "key", "secret", "pass", "signature", "database", "dburi", "credential", "dsn", "auth"];

/// Reads `90`, `90s`, `5m`, `2h`, `7d` or `1w`.
pub(crate) fn duration(text: &str) -> Result<Duration, String> {
    let units = [('s', 1.0), ('m', 60.0), ('h', 3600.0), ('d', 86_400.0), ('w', 604_800.0)];
    let with_unit = units.iter().find_map(|(unit, seconds)| Some((text.strip_suffix(*unit)?, *seconds)));
    let (number, unit) = with_unit.unwrap_or((text, 1.0));
    let seconds =
        number.parse::<f64>().ok().and_then(|number| Duration::try_from_secs_f64(number * unit).ok());
    seconds.ok_or_else(|| format!("{text:?} is not a time such as 90s, 5m, 2h or 7d"))
}

/// `1,234,567`.
pub(crate) fn count(count: u64) -> String {
    match count {
        0..1000 => count.to_string(),
        _ => format!("{},{:03}", self::count(count / 1000), count % 1000),
    }
}

/// `1 task`, `2,000 tasks`.
pub(crate) fn counted(number: u64, noun: &str) -> String {
    format!("{} {noun}{}", count(number), if number == 1 { "" } else { "s" })
}

/// A rate: whole numbers from 10 on, one decimal below.
pub(crate) fn rate(rate: f64) -> String {
    if rate >= 9.95 || rate.fract() == 0.0 { count(rate.round() as u64) } else { format!("{rate:.1}") }
}

/// `12 ms`, `3.4 s`, `5 min`.
pub(crate) fn seconds(seconds: f64) -> String {
    match seconds.max(0.0) {
        0.0 => "0 ms".to_owned(),
        ..0.0005 => "<1 ms".to_owned(),
        time @ ..1.0 => format!("{:.0} ms", time * 1e3),
        time @ ..10.0 => format!("{time:.1} s"),
        time @ ..90.0 => format!("{time:.0} s"),
        time @ ..5400.0 => format!("{:.0} min", time / 60.0),
        time @ ..172_800.0 => format!("{:.0} h", time / 3600.0),
        time => format!("{:.0} days", (time / 86_400.0).min(1e6)),
    }
}

/// `512 kB`, `1,024 MB`.
pub(crate) fn bytes(bytes: u64) -> String {
    if bytes < 1_000_000 {
        format!("{} kB", bytes / 1000)
    } else {
        format!("{} MB", count(bytes / 1_000_000))
    }
}

/// The reprs of a task's arguments in one short line, without those that are empty.
pub(crate) fn arguments(args: Option<&str>, kwargs: Option<&str>) -> String {
    let texts = [args, kwargs].into_iter().flatten().filter(|text| !matches!(*text, "()" | "[]" | "{}"));
    cut(&texts.map(|text| cut(text, 160)).collect::<Vec<_>>().join(" "), 160)
}

/// Seconds since 1970, in ISO 8601.
pub(crate) fn iso(time: f64) -> String {
    let time = DateTime::from_timestamp(time as i64, 0).unwrap_or_default();
    time.format("%Y-%m-%dT%H:%M:%SZ").to_string()
}

/// The first `limit` bytes at most.
pub(crate) fn cut(text: &str, limit: usize) -> String {
    if text.len() <= limit {
        text.to_owned()
    } else {
        format!("{}…", &text[..text.floor_char_boundary(limit)])
    }
}

/// The last `limit` bytes at most.
pub(crate) fn tail(text: &str, limit: usize) -> String {
    match text.ceil_char_boundary(text.len().saturating_sub(limit)) {
        start @ 1.. => format!("…{}", &text[start..]),
        _ => text.to_owned(),
    }
}

/// Hides secrets at any depth. Celery's workers leave passwords in lists and in most URLs.
pub(crate) fn masked(name: &str, value: &Value) -> Value {
    let lower = name.to_ascii_lowercase();
    // These settings contain "key", but are no secrets.
    let is_harmless = ["routing_key", "keyprefix"].iter().any(|end| lower.ends_with(end));
    match value {
        Value::Null | Value::Bool(_) => value.clone(),
        _ if !is_harmless && SECRET.iter().any(|part| lower.contains(part)) => MASK.into(),
        Value::Map(map) => {
            Value::Map(map.iter().map(|(name, value)| (name.to_owned(), masked(name, value))).collect())
        }
        Value::List(items) => Value::List(items.iter().map(|item| masked(name, item)).collect()),
        Value::String(text) => sanitize(text, MASK).into(),
        _ => value.clone(),
    }
}

#[cfg(test)]
mod tests {
    use celeriac_protocol::{Map, repr};

    use super::*;

    #[test]
    fn times_and_counts_are_short() {
        let shown = [-1.0, 0.0001, 0.012, 3.44, 45.0, 300.0, 7200.0, 604_800.0].map(seconds);
        assert_eq!(shown, ["0 ms", "<1 ms", "12 ms", "3.4 s", "45 s", "5 min", "2 h", "7 days"]);
        assert_eq!([counted(1, "task"), counted(1_002_003, "task")], ["1 task", "1,002,003 tasks"]);
        assert_eq!(duration("1.5h"), Ok(Duration::from_secs(5400)));
        assert!(["", "h", "-1s", "1e99d", "nan"].iter().all(|text| duration(text).is_err()));
        assert_eq!([cut("a€b", 2), tail("a€b", 2), cut("ab", 2), tail("ab", 2)], ["a…", "…b", "ab", "ab"]);
    }

    #[test]
    fn secrets_are_masked_at_any_depth() {
        let sentinel = Map::from_iter([("password", Value::from("s3cret"))]);
        let settings = Map::from_iter([
            ("options", Value::from(Map::from_iter([("sentinel_kwargs", Value::from(sentinel))]))),
            ("alternates", vec![Value::from("amqp://u:s3cret@h//")].into()),
            ("SENTRY_DSN", "https://s3cret@h/1".into()),
            ("routing_key", "visible".into()),
        ]);
        let shown = repr::value(&masked("conf", &settings.into()));
        assert!(!shown.contains("s3cret") && shown.contains("visible") && shown.contains("@h//"), "{shown}");
    }
}
