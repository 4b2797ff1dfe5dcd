//! One field of a crontab, with the syntax of Celery's `crontab_parser`.

const MONTHS: &[&str] = &[
    "january",
    "february",
    "march",
    "april",
    "may",
    "june",
    "july",
    "august",
    "september",
    "october",
    "november",
    "december",
];
const WEEKDAYS: &[&str] = &["sunday", "monday", "tuesday", "wednesday", "thursday", "friday", "saturday"];

/// In the order of an expression.
pub(super) const FIELDS: [Field; 5] = [
    Field { name: "minute", min: 0, max: 59, words: &[] },
    Field { name: "hour", min: 0, max: 23, words: &[] },
    Field { name: "day_of_month", min: 1, max: 31, words: &[] },
    Field { name: "month_of_year", min: 1, max: 12, words: MONTHS },
    Field { name: "day_of_week", min: 0, max: 6, words: WEEKDAYS },
];

/// A set of numbers below 64, with one bit for each.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Values(u64);

impl Values {
    fn of(values: impl IntoIterator<Item = i8>) -> Self {
        Values(values.into_iter().fold(0, |bits, value| bits | 1 << value))
    }

    pub(super) fn has(self, value: i8) -> bool {
        self.first_from(value) == Some(value)
    }

    /// The smallest value that is not below `min`.
    pub(super) fn first_from(self, min: i8) -> Option<i8> {
        let rest = self.0.checked_shr(min.try_into().ok()?).filter(|rest| *rest != 0)?;
        Some(min + i8::try_from(rest.trailing_zeros()).ok()?)
    }

    pub(super) fn iter(self) -> impl Iterator<Item = i8> {
        std::iter::successors(self.first_from(0), move |last| self.first_from(last + 1))
    }
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Field {
    /// The name of Celery's argument.
    pub name: &'static str,
    min: i8,
    max: i8,
    /// The names of the values, from `min` on.
    words: &'static [&'static str],
}

impl Field {
    pub(super) fn all(self) -> Values {
        Values::of(self.min..=self.max)
    }

    /// Reads parts between commas: `*`, `5`, `mon`, `1-5`, `fri-mon`, `*/15`, `9-17/2`.
    pub(super) fn parse(self, text: &str) -> Result<Values, String> {
        let parts = text.split(',').map(|part| self.part(part)).collect::<Result<Vec<_>, _>>()?;
        Ok(Values::of(parts.into_iter().flatten()))
    }

    fn part(self, part: &str) -> Result<Vec<i8>, String> {
        let (range, step) = part.split_once('/').map_or((part, None), |(range, step)| (range, Some(step)));
        let (first, last) = match range.split_once('-') {
            Some((first, last)) => (self.value(first)?, self.value(last)?),
            None if range == "*" => (self.min, self.max),
            None if step.is_some() => {
                return Err(format!("a step needs * or a range before it, not {part:?}"));
            }
            None => (self.value(range)?, self.value(range)?),
        };
        let step = step.map_or(Some(1), |step| step.parse().ok().filter(|step| *step > 0));
        let step = step.ok_or_else(|| format!("a step must be a number above 0, not {part:?}"))?;
        // A range such as `fri-mon` wraps around.
        let values: Vec<_> = match first <= last {
            true => (first..=last).collect(),
            false => (first..=self.max).chain(self.min..=last).collect(),
        };
        // Sunday as 7 becomes 0.
        let wrapped = |value| if value > self.max { self.min } else { value };
        Ok(values.into_iter().step_by(step).map(wrapped).collect())
    }

    /// Reads a number, or a name that may be cut down to three letters.
    fn value(self, text: &str) -> Result<i8, String> {
        let word = text.to_lowercase();
        let named = (self.min..).zip(self.words).find(|(_, name)| word.len() >= 3 && name.starts_with(&word));
        // As in Unix, Sunday is 7 too.
        let max = if self.words == WEEKDAYS { 7 } else { self.max };
        let number = || text.parse().ok().filter(|number| (self.min..=max).contains(number));
        named.map(|(value, _)| value).or_else(number).ok_or_else(|| {
            let or_name = self.words.first().map(|word| format!(" or a name such as {word:.3}"));
            format!("expected {} to {}{}, not {text:?}", self.min, self.max, or_name.unwrap_or_default())
        })
    }

    /// A short text that [`parse`](Self::parse) reads as these values.
    pub(super) fn text(self, values: Values) -> String {
        let mut steps = 1..=usize::from(self.max.unsigned_abs()) / 2 + 1;
        match steps.find(|step| Values::of((self.min..=self.max).step_by(*step)) == values) {
            Some(1) => "*".to_owned(),
            Some(step) => format!("*/{step}"),
            None => {
                let values: Vec<_> = values.iter().collect();
                let ranges = values.chunk_by(|one, next| one + 1 == *next).map(|range| match range {
                    [first, .., last] => format!("{first}-{last}"),
                    single => single.iter().map(i8::to_string).collect(),
                });
                ranges.collect::<Vec<_>>().join(",")
            }
        }
    }
}
