//! Times and decimals in field tables, as py-amqp reads and writes them (`amqp/serialization.py`).

use std::time::{Duration, SystemTime};

use celeriac_protocol::{Value, time};

/// The last second of Python's `datetime`.
const LAST_SECOND: u64 = 253_402_300_799;

/// A time in UTC without an offset, or the number if Python has no such time.
pub(super) fn read_time(seconds: u64) -> Value {
    if seconds > LAST_SECOND {
        return seconds.into();
    }
    let text = time::iso((SystemTime::UNIX_EPOCH + Duration::from_secs(seconds)).into());
    Value::DateTime(text.trim_end_matches("+00:00").to_owned())
}

/// The decimal `number` / 10^`scale`. It has no zeros at the end of its fraction, since py-amqp's division drops them.
pub(super) fn read_decimal(scale: usize, number: i32) -> Value {
    // Leading zeros ensure one digit before the point.
    let digits = format!("{:01$}", number.unsigned_abs(), scale + 1);
    let (whole, fraction) = digits.split_at(digits.len() - scale);
    let text = format!("{}{whole}.{fraction}", if number < 0 { "-" } else { "" });
    Value::Decimal(text.trim_end_matches('0').trim_end_matches('.').to_owned())
}

/// The field for a time or a decimal, if AMQP's type holds it exactly.
pub(super) fn write(value: &Value) -> Option<Vec<u8>> {
    match value {
        Value::DateTime(text) => {
            let seconds = time::parse(text)?.timestamp().try_into().ok()?;
            (read_time(seconds) == *value).then(|| [&b"T"[..], &seconds.to_be_bytes()].concat())
        }
        Value::Decimal(text) => {
            let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
            let number: i32 = format!("{whole}{fraction}").parse().ok()?;
            Some([&[b'D', fraction.len().try_into().ok()?][..], &number.to_be_bytes()].concat())
        }
        _ => None,
    }
}
