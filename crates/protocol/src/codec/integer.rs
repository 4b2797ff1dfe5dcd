//! Integers of any size, as decimal digits.

use std::borrow::Cow;

use crate::Value;

/// Python's limit (`sys.get_int_max_str_digits`), because parsing takes quadratic time there.
const MAX_DIGITS: usize = 4300;

/// An integer from decimal digits with an optional sign.
pub(super) fn parse(text: &str) -> Result<Value, &'static str> {
    match text.parse() {
        Ok(number) => Ok(Value::Int(number)),
        Err(_) => canonical(text).map(|digits| Value::BigInt(digits.into_owned())),
    }
}

/// The digits without `+` and leading zeros: with them, JSON and YAML would not read a decimal number.
pub(super) fn canonical(text: &str) -> Result<Cow<'_, str>, &'static str> {
    let (is_negative, digits) = split_sign(text);
    if digits.is_empty() || !digits.bytes().all(|byte| byte.is_ascii_digit()) {
        return Err("an integer must consist of decimal digits");
    }
    if digits.len() > MAX_DIGITS {
        return Err("an integer may have 4300 digits at most");
    }
    Ok(match digits.trim_start_matches('0') {
        "" => Cow::Borrowed("0"),
        trimmed if !is_negative => Cow::Borrowed(trimmed),
        trimmed if trimmed == digits => Cow::Borrowed(text),
        trimmed => Cow::Owned(format!("-{trimmed}")),
    })
}

/// Whether a number is negative, and its text without the sign.
pub(super) fn split_sign(text: &str) -> (bool, &str) {
    (text.starts_with('-'), text.strip_prefix(['-', '+']).unwrap_or(text))
}
