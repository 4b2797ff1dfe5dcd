//! Dates and times, between ISO 8601 and the bytes that Python pickles (`Lib/_pydatetime.py`, `_getstate`).
//!
//! Those bytes are the *state*. A date has four: the year (two, big-endian), month and day. A time has six: hour,
//! minute, second and microsecond (three). A datetime has both.

use celeriac_protocol::Value;
use chrono::{Datelike, FixedOffset, NaiveDate, NaiveTime, Timelike};

use super::graph::{Graph, Id, Object};

const DAY: i64 = 86_400;
/// Python keeps the attribute `fold` in this bit of the month, or of the hour if there is no date. Reading ignores it.
const FOLD: u8 = 0x80;

/// Converts the pickled call `datetime.<class>(state)` or `datetime.<class>(state, tzinfo)` into a value.
pub(super) fn read(graph: &Graph<'_>, class: &[u8], args: &[Id]) -> Option<Value> {
    let (state, zone) = args.split_first()?;
    let Object::Bytes(state) = graph.object(*state) else { return None };
    let zone = match zone {
        [] => String::new(),
        [zone] => FixedOffset::east_opt(offset(graph, *zone)?.try_into().ok()?)?.to_string(),
        _ => return None,
    };
    Some(match class {
        b"date" => Value::Date(read_date(state)?),
        b"time" => Value::Time(read_clock(state)? + &zone),
        b"datetime" => {
            let (date, clock) = state.split_at_checked(4)?;
            Value::DateTime(format!("{}T{}{zone}", read_date(date)?, read_clock(clock)?))
        }
        _ => return None,
    })
}

/// The state of a date, time or datetime, and its offset in seconds.
pub(super) fn state(value: &Value) -> Option<(Vec<u8>, Option<i32>)> {
    match value {
        Value::Date(text) => Some((date_state(text)?, None)),
        Value::Time(text) => clock_state(text),
        Value::DateTime(text) => {
            let (date, clock) = text.split_once(['T', ' ']).unwrap_or((text, "00:00"));
            let (clock, offset) = clock_state(clock)?;
            Some(([date_state(date)?, clock].concat(), offset))
        }
        _ => None,
    }
}

fn read_date(state: &[u8]) -> Option<String> {
    let [high, low, month, day] = state.try_into().ok()?;
    let year = Some(u16::from_be_bytes([high, low])).filter(|year| (1..=9999).contains(year))?;
    Some(NaiveDate::from_ymd_opt(year.into(), (month & !FOLD).into(), day.into())?.to_string())
}

fn read_clock(state: &[u8]) -> Option<String> {
    let [hour, minute, second, high, middle, low] = state.try_into().ok()?;
    let clock = NaiveTime::from_hms_opt((hour & !FOLD).into(), minute.into(), second.into())?;
    match u32::from_be_bytes([0, high, middle, low]) {
        0 => Some(clock.to_string()),
        micros @ ..1_000_000 => Some(format!("{clock}.{micros:06}")),
        _ => None,
    }
}

/// The seconds by which a `tzinfo` is ahead of UTC. Other zones of `zoneinfo` would need its database.
fn offset(graph: &Graph<'_>, zone: Id) -> Option<i64> {
    let (callable, args) = graph.call(zone)?;
    match (graph.global(callable), args) {
        (Some((b"datetime", b"timezone")), [delta, ..]) => {
            let (class, [days, seconds, micros]) = graph.call(*delta)? else { return None };
            let is_plain =
                matches!(graph.global(class)?, (b"datetime", b"timedelta")) && graph.int(*micros)? == 0;
            is_plain.then_some(graph.int(*days)? * DAY + graph.int(*seconds)?)
        }
        (Some((b"pytz", b"_UTC")), []) => Some(0),
        // pytz pickles a zone as `_p(name, utcoffset, dst, tzname)`.
        (Some((b"pytz", b"_p")), [_, seconds, _, _]) => graph.int(*seconds),
        // A `ZoneInfo` is pickled as `getattr(ZoneInfo, "_unpickle")(name, from_cache)`: its callable is a call.
        (None, [name, _]) => {
            let (_, [class, _]) = graph.call(callable)? else { return None };
            let is_zone_info = matches!(graph.global(*class)?, (b"zoneinfo", b"ZoneInfo"));
            (is_zone_info && matches!(graph.text(*name)?, b"UTC" | b"Etc/UTC")).then_some(0)
        }
        _ => None,
    }
}

fn date_state(text: &str) -> Option<Vec<u8>> {
    let date: NaiveDate = text.parse().ok()?;
    let [high, low] = u16::try_from(date.year()).ok().filter(|year| (1..=9999).contains(year))?.to_be_bytes();
    Some(vec![high, low, date.month().try_into().ok()?, date.day().try_into().ok()?])
}

fn clock_state(text: &str) -> Option<(Vec<u8>, Option<i32>)> {
    let (clock, zone) = text.split_at(text.find(['+', '-', 'Z']).unwrap_or(text.len()));
    let offset = match zone {
        "" => None,
        "Z" => Some(0),
        _ => Some(zone_seconds(zone)?),
    };
    let clock: NaiveTime = clock.parse().ok()?;
    // Python has no leap seconds.
    let [_, high, middle, low] = (clock.nanosecond() / 1000).min(999_999).to_be_bytes();
    let [hour, minute, second] = [clock.hour(), clock.minute(), clock.second()].map(|part| part as u8);
    Some((vec![hour, minute, second, high, middle, low], offset))
}

/// Reads `+HH`, `+HH:MM` or `+HH:MM:SS`, with or without the colons.
fn zone_seconds(zone: &str) -> Option<i32> {
    let (sign, digits) = zone.split_at_checked(1)?;
    let digits = digits.replace(':', "");
    let digits = Some(digits).filter(|digits| matches!(digits.len(), 2 | 4 | 6))?;
    let number: u32 = format!("{digits:0<6}").parse().ok()?;
    let time = NaiveTime::from_hms_opt(number / 10_000, number / 100 % 100, number % 100)?;
    let seconds = i32::try_from(time.num_seconds_from_midnight()).ok()?;
    Some(if sign == "-" { -seconds } else { seconds })
}
