//! The matchers of `kombu/matcher.py`: `glob` is Python's fnmatch, `pcre` its `re.match`.

use regex::{Regex, RegexBuilder};

/// The maximum size of a pattern in bytes. A list of many names still fits.
const MAX_PATTERN: usize = 4096;
/// The maximum size of a compiled pattern in bytes. It also limits the time to compile and to match.
const MAX_COMPILED: usize = 1 << 20;

/// A compiled pattern. Look-around and backreferences are invalid, because matching them can take unbounded time.
#[derive(Debug, Clone)]
pub struct Pattern(Regex);

impl Pattern {
    /// A shell pattern; `None` if it is too large.
    pub fn glob(text: &str) -> Option<Self> {
        (text.len() <= MAX_PATTERN).then(|| compile(&translate(text)))?
    }

    /// A regular expression; `None` if it is invalid or too large.
    pub fn regex(text: &str) -> Option<Self> {
        (text.len() <= MAX_PATTERN).then(|| compile(text))?
    }

    /// Whether it matches at the start of a name.
    pub fn matches(&self, name: &str) -> bool {
        // If any match starts at 0, the leftmost one does.
        self.0.find(name).is_some_and(|found| found.start() == 0)
    }
}

pub(super) fn matches(matcher: &str, pattern: &str, hostname: &str) -> bool {
    let pattern = match matcher {
        "glob" => Pattern::glob(pattern),
        "pcre" => Pattern::regex(pattern),
        _ => None,
    };
    pattern.is_some_and(|pattern| pattern.matches(hostname))
}

fn compile(regex: &str) -> Option<Pattern> {
    RegexBuilder::new(regex).size_limit(MAX_COMPILED).dfa_size_limit(MAX_COMPILED).build().ok().map(Pattern)
}

/// Converts a shell pattern to a regular expression (`fnmatch.translate`).
fn translate(glob: &str) -> String {
    let mut regex = String::from(r"(?s)\A");
    let mut rest = glob.chars();
    while let Some(character) = rest.next() {
        match character {
            '*' => regex += ".*",
            '?' => regex.push('.'),
            '[' => match class(rest.as_str()) {
                Some((text, after)) => {
                    regex += &text;
                    rest = after.chars();
                }
                None => regex += r"\[",
            },
            other => regex += &escape(other),
        }
    }
    regex + r"\z"
}

/// Converts a character class: `text` starts after its `[`. Returns the regular expression and the text after
/// the `]`, or `None` if there is no `]`.
fn class(text: &str) -> Option<(String, &str)> {
    let negated = text.starts_with('!');
    let inner = text.strip_prefix('!').unwrap_or(text);
    // A bracket in the first position belongs to the class.
    let first = inner.chars().next()?.len_utf8();
    let end = first + inner.get(first..)?.find(']')?;
    let (members, after) = (inner.get(..end)?, inner.get(end + 1..)?);
    let mut set = String::new();
    let mut rest = members.chars();
    while let Some(low) = rest.next() {
        let mut ahead = rest.clone();
        match (ahead.next(), ahead.next()) {
            (Some('-'), Some(high)) => {
                rest = ahead;
                // A reversed range is empty.
                if low <= high {
                    set += &format!("{}-{}", escape(low), escape(high));
                }
            }
            _ => set += &escape(low),
        }
    }
    let regex = match (set.is_empty(), negated) {
        // The regex crate refuses `[]`, so an empty intersection stands for a class that matches nothing.
        (true, false) => "[a&&b]".to_owned(),
        (true, true) => ".".to_owned(),
        (false, false) => format!("[{set}]"),
        (false, true) => format!("[^{set}]"),
    };
    Some((regex, after))
}

fn escape(character: char) -> String {
    regex::escape(character.encode_utf8(&mut [0; 4]))
}
