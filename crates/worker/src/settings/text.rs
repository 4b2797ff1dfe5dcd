//! Values as text: on the command line and in the environment.

use std::str::FromStr;
use std::time::Duration;

/// Reads Celery's words for true and false (`celery/utils/serialization.py`, `strtobool`).
pub fn flag(text: &str) -> Result<bool, String> {
    match text.to_lowercase().as_str() {
        "true" | "yes" | "1" | "on" => Ok(true),
        "false" | "no" | "0" | "off" => Ok(false),
        _ => Err(format!("expected true or false, not {text:?}")),
    }
}

/// Reads a number as Python does: blanks may surround it, and an underscore may stand between two digits.
pub fn number<T: FromStr>(text: &str) -> Result<T, T::Err> {
    let is_digit = |letter: char| letter.is_ascii_digit();
    let mut neighbours = text.split('_').zip(text.split('_').skip(1));
    let is_grouped = neighbours.all(|(left, right)| left.ends_with(is_digit) && right.starts_with(is_digit));
    if is_grouped { text.trim().replace('_', "").parse() } else { text.parse() }
}

/// Reads a number of seconds, which may be a fraction, but not negative or infinite.
pub fn seconds(text: &str) -> Result<Duration, String> {
    let seconds = number(text).ok().and_then(|seconds| Duration::try_from_secs_f64(seconds).ok());
    seconds.ok_or_else(|| "expected a number of seconds, 0 or more".to_owned())
}

/// Reads words with commas between them; blanks and empty words are dropped.
pub fn list(text: &str) -> Vec<String> {
    text.split(',').map(str::trim).filter(|word| !word.is_empty()).map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_lose_blanks_and_empty_words() {
        assert_eq!(list("a, b,,c,"), ["a", "b", "c"]);
    }

    #[test]
    fn seconds_are_finite_and_not_negative() {
        assert_eq!(seconds("1.5"), Ok(Duration::from_millis(1500)));
        for bad in ["-1", "inf", "nan", "1e300", "soon"] {
            assert!(seconds(bad).is_err(), "{bad}");
        }
    }
}
