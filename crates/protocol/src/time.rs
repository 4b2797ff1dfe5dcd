//! The times in Celery's messages: ISO 8601, as in Python's `isoformat` and `fromisoformat`.

use chrono::{DateTime, Datelike, NaiveDate, NaiveDateTime, NaiveTime, Timelike, Utc};

/// The accepted formats besides RFC 3339 and a bare date. An offset from UTC may follow each of them.
const FORMATS: [&str; 5] =
    ["%Y-%m-%dT%H:%M:%S%.f", "%Y-%m-%d %H:%M:%S%.f", "%Y-%m-%dT%H:%M", "%Y-%m-%d %H:%M", "%Y%m%dT%H%M%S%.f"];

/// Reads an ISO 8601 time. Without an offset it is UTC (`enable_utc`, Celery's default).
///
/// `None` when it is invalid, or outside the years 1 to 9999, as in Python.
pub fn parse(text: &str) -> Option<DateTime<Utc>> {
    let offset = || {
        DateTime::parse_from_rfc3339(text)
            .ok()
            .or_else(|| {
                FORMATS.iter().find_map(|format| DateTime::parse_from_str(text, &format!("{format}%#z")).ok())
            })
            .map(|time| time.with_timezone(&Utc))
    };
    let naive = || FORMATS.iter().find_map(|format| NaiveDateTime::parse_from_str(text, format).ok());
    let date = || Some(NaiveDate::parse_from_str(text, "%Y-%m-%d").ok()?.and_time(NaiveTime::MIN));
    let time = offset().or_else(|| naive().or_else(date).map(|time| time.and_utc()))?;
    (1..=9999).contains(&time.year()).then_some(time)
}

/// Writes a time like `datetime.isoformat()`: with microseconds, unless they are zero.
pub fn iso(time: DateTime<Utc>) -> String {
    iso_naive(time.naive_utc()) + "+00:00"
}

pub(crate) fn iso_naive(time: NaiveDateTime) -> String {
    format!("{}T{}", time.date(), iso_clock(time.time()))
}

pub(crate) fn iso_clock(time: NaiveTime) -> String {
    let (hour, minute) = (time.hour(), time.minute());
    // A leap second has more than a billion nanoseconds.
    let second = time.second() + time.nanosecond() / 1_000_000_000;
    match time.nanosecond() / 1000 % 1_000_000 {
        0 => format!("{hour:02}:{minute:02}:{second:02}"),
        micros => format!("{hour:02}:{minute:02}:{second:02}.{micros:06}"),
    }
}
