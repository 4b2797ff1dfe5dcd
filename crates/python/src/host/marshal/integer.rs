//! Integers of any size. marshal stores digits of 15 bits, the lowest first; [`Value`] stores decimal text.
//!
//! [`Value`]: celeriac_protocol::Value

use super::error::MarshalError;

/// The most decimal digits, as in Python itself. More would take long to convert.
const MAX_DECIMALS: usize = 4300;

/// The number of 15-bit digits that a number with `MAX_DECIMALS` decimal digits needs.
pub(super) const MAX_DIGITS: usize = 953;

const BASE: u32 = 1 << 15;

/// Converts decimal text to digits. Also returns whether the number is negative.
pub(super) fn from_decimal(text: &str) -> Result<(bool, Vec<u16>), MarshalError> {
    let (negative, text) = match text.strip_prefix('-') {
        Some(rest) => (true, rest),
        None => (false, text.strip_prefix('+').unwrap_or(text)),
    };
    if text.len() > MAX_DECIMALS || !text.bytes().all(|byte| byte.is_ascii_digit()) {
        return Err(MarshalError::Large);
    }
    let mut digits: Vec<u16> = Vec::new();
    for decimal in text.bytes() {
        let mut carry = u32::from(decimal - b'0');
        for digit in &mut digits {
            carry += u32::from(*digit) * 10;
            *digit = (carry % BASE) as u16;
            carry /= BASE;
        }
        if carry > 0 {
            digits.push(carry as u16);
        }
    }
    Ok((negative, digits))
}

/// Converts digits to decimal text.
pub(super) fn to_decimal(negative: bool, mut digits: Vec<u16>) -> String {
    let mut reversed = Vec::new();
    while digits.iter().any(|digit| *digit > 0) {
        let mut rest = 0;
        for digit in digits.iter_mut().rev() {
            rest = rest * BASE + u32::from(*digit);
            *digit = (rest / 10) as u16;
            rest %= 10;
        }
        reversed.push(char::from(b'0' + rest as u8));
    }
    if reversed.is_empty() {
        return "0".to_owned();
    }
    negative.then_some('-').into_iter().chain(reversed.into_iter().rev()).collect()
}

/// The digits of a number that fits into 64 bits.
pub(super) fn of_u64(mut number: u64) -> impl Iterator<Item = u16> + Clone {
    std::iter::from_fn(move || {
        let digit = (number > 0).then_some((number % u64::from(BASE)) as u16);
        number /= u64::from(BASE);
        digit
    })
}

/// The number, if it fits into 64 bits.
pub(super) fn to_u64(digits: &[u16]) -> Option<u64> {
    digits
        .iter()
        .rev()
        .try_fold(0_u64, |number, digit| number.checked_mul(u64::from(BASE))?.checked_add(u64::from(*digit)))
}
