//! YAML timestamps (`SafeConstructor.timestamp_regexp`), converted to the text of Python's `isoformat`.

use chrono::{FixedOffset, NaiveDate};

use crate::Value;

/// Reads a date or a datetime. `None` when the text does not have the format of either.
///
/// # Errors
/// When the day or time does not exist.
pub(super) fn read(text: &str) -> Result<Option<Value>, String> {
    parse(text).map(|value| value.ok_or_else(|| format!("{text:?} is out of range"))).transpose()
}

/// `None` for another format, and `Some(None)` for a day, time or offset that does not exist.
fn parse(text: &str) -> Option<Option<Value>> {
    let mut rest = text;
    let year = digits(&mut rest, 4, 4)?;
    literal(&mut rest, '-')?;
    let month = digits(&mut rest, 1, 2)?;
    literal(&mut rest, '-')?;
    let day = digits(&mut rest, 1, 2)?;
    let date = NaiveDate::from_ymd_opt(i32::try_from(year).ok()?, month, day).filter(|_| year > 0);
    if rest.is_empty() {
        // A date alone must be `YYYY-MM-DD`. PyYAML reads a shorter one, such as `2001-1-1`, as text.
        return (text.len() == 10).then(|| date.map(|date| Value::Date(date.to_string())));
    }
    rest = match rest.strip_prefix(['T', 't']) {
        Some(rest) => rest,
        None => rest.strip_prefix(BLANK)?.trim_start_matches(BLANK),
    };
    let hour = digits(&mut rest, 1, 2)?;
    literal(&mut rest, ':')?;
    let minute = digits(&mut rest, 2, 2)?;
    literal(&mut rest, ':')?;
    let second = digits(&mut rest, 2, 2)?;
    let micros = fraction(&mut rest)?;
    let offset = match rest.trim_start_matches(BLANK) {
        "" => Some(String::new()),
        zone => FixedOffset::east_opt(offset_seconds(zone)?).map(|offset| offset.to_string()),
    };
    let time = date.and_then(|date| date.and_hms_micro_opt(hour, minute, second, micros));
    Some(time.zip(offset).map(|(time, offset)| {
        let format = if micros == 0 { "%Y-%m-%dT%H:%M:%S" } else { "%Y-%m-%dT%H:%M:%S%.6f" };
        Value::DateTime(format!("{}{offset}", time.format(format)))
    }))
}

const BLANK: [char; 2] = [' ', '\t'];

/// Reads microseconds. Further digits are ignored, as in Python.
fn fraction(rest: &mut &str) -> Option<u32> {
    let Some(after) = rest.strip_prefix('.') else { return Some(0) };
    let end = after.find(|char: char| !char.is_ascii_digit()).unwrap_or(after.len());
    let (fraction, after) = after.split_at(end);
    *rest = after;
    format!("{fraction:0<6.6}").parse().ok()
}

/// Reads the offset from UTC: `Z`, or hours with optional minutes.
fn offset_seconds(mut rest: &str) -> Option<i32> {
    if rest == "Z" {
        return Some(0);
    }
    let sign = if rest.starts_with('-') { -1 } else { 1 };
    rest = rest.strip_prefix(['-', '+'])?;
    let hours = digits(&mut rest, 1, 2)?;
    let minutes = match literal(&mut rest, ':') {
        Some(()) => digits(&mut rest, 2, 2)?,
        None => 0,
    };
    let seconds = i32::try_from(hours * 3600 + minutes * 60).ok()?;
    rest.is_empty().then_some(sign * seconds)
}

fn literal(rest: &mut &str, char: char) -> Option<()> {
    *rest = rest.strip_prefix(char)?;
    Some(())
}

fn digits(rest: &mut &str, least: usize, most: usize) -> Option<u32> {
    let count = rest.bytes().take(most).take_while(u8::is_ascii_digit).count();
    let (digits, after) = rest.split_at(count);
    *rest = after;
    if count < least { None } else { digits.parse().ok() }
}
