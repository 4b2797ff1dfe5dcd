//! Reads the constants in the options of [`task`](crate::task).

use std::time::Duration;

/// A constant that is a time. `u64` is the only integer that implements it, so the compiler infers that type for `5 *
/// 60`.
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be the time of an option",
    label = "use a `Duration`, or seconds as a `u64`"
)]
pub trait Time {
    fn duration(self) -> Duration;
}

#[diagnostic::do_not_recommend]
impl Time for Duration {
    fn duration(self) -> Duration {
        self
    }
}

#[diagnostic::do_not_recommend]
impl Time for u64 {
    fn duration(self) -> Duration {
        Duration::from_secs(self)
    }
}

/// Converts a constant.
pub fn time(time: impl Time) -> Duration {
    time.duration()
}

/// Whether a text is a plain decimal number with an optional unit, which [`Rate::parse`](crate::Rate::parse) reads.
pub const fn is_rate(text: &str) -> bool {
    let ([count @ .., b'/', b's' | b'm' | b'h'] | count) = text.as_bytes();
    let (mut count, mut has_point) = (count, false);
    // A number with far more digits would be infinite as an `f64`.
    if count.len() > 100 {
        return false;
    }
    loop {
        match count {
            [b'0'..=b'9'] => return true,
            [b'0'..=b'9', rest @ ..] => count = rest,
            [b'.', rest @ ..] if !has_point => (count, has_point) = (rest, true),
            _ => return false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_constant_is_a_rate_only_if_it_can_be_parsed() {
        for rate in ["0", "10", "2.5/s", ".5/m", "100/h"] {
            assert!(is_rate(rate) && crate::Rate::parse(rate).is_ok(), "{rate}");
        }
        for text in ["", "/s", ".", "1.2.3", "-1", "10/d", "10/m/s", "often"] {
            assert!(!is_rate(text), "{text}");
        }
    }
}
