//! Counts the outcomes in the output of Rust's test harness and of Python's `unittest`.

use std::collections::BTreeMap;
use std::fmt;
use std::iter::Sum;

use celeriac_testkit::SKIPPED;

/// What became of the tests of one suite, or of several.
#[derive(Debug, Default)]
pub struct Tally {
    passed: usize,
    failed: Vec<String>,
    /// Every Rust test that the harness has started or listed.
    names: Vec<String>,
    /// The reason by the name of the test.
    skipped: BTreeMap<String, String>,
}

impl Tally {
    /// Reads the log of a suite. A suite that did not succeed has a failure, even if its log names none.
    pub fn read(suite: &str, log: &str, succeeded: bool) -> Self {
        let mut tally = Self::default();
        // Both harnesses include these in their count.
        let mut not_passed = BTreeMap::new();
        let mut counted = 0;
        let name = |test: &str| format!("{suite} {test}");
        for line in log.lines() {
            let started = rust_test(line, " ... ").map(|(test, _)| test);
            tally.names.extend(started.or(line.strip_suffix(": test")).map(str::to_owned));
            if let Some(rest) = line.strip_prefix("test result: ") {
                counted += number_before(rest, " passed;");
            } else if let Some(rest) = line.strip_prefix("Ran ") {
                counted += number_before(rest, " test");
            } else if let Some((test, reason)) =
                line.strip_prefix(SKIPPED).and_then(|rest| rest.split_once(": "))
            {
                not_passed.insert(name(test), Some(reason));
            } else if let Some((test, reason)) = line.split_once(" ... skipped ") {
                not_passed.insert(name(test), Some(reason.trim_matches(['\'', '"'])));
            } else if let Some((test, reason)) = rust_test(line, " ... ignored, ") {
                tally.skipped.insert(name(test), reason.to_owned());
            } else if let Some((test, _)) = rust_test(line, " ... FAILED").filter(|_| !succeeded) {
                tally.failed.push(name(test) + &cause(log, test));
            } else if let Some(test) = unittest_failure(line).filter(|_| !succeeded) {
                not_passed.insert(name(test), None);
            }
        }
        tally.passed = counted.saturating_sub(not_passed.len());
        for (test, reason) in not_passed {
            match reason {
                Some(reason) => _ = tally.skipped.insert(test, reason.to_owned()),
                None => tally.failed.push(test),
            }
        }
        if !succeeded && tally.failed.is_empty() {
            tally.failed.push(name("ended with an error"));
        }
        tally
    }

    pub fn is_empty(&self) -> bool {
        self.passed == 0 && self.failed.is_empty() && self.skipped.is_empty()
    }

    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.names.iter().map(String::as_str)
    }

    pub fn has_failures(&self) -> bool {
        !self.failed.is_empty()
    }

    /// A line for each reason to skip tests, and for each failure.
    pub fn details(&self) -> String {
        let mut by_reason: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
        for (test, reason) in &self.skipped {
            by_reason.entry(reason).or_default().push(test);
        }
        let skipped = by_reason.iter().map(|(reason, tests)| match tests.as_slice() {
            [test] => format!("skipped {test}: {reason}\n"),
            _ => format!("skipped {} tests: {reason}\n", tests.len()),
        });
        skipped.chain(self.failed.iter().map(|test| format!("FAILED {test}\n"))).collect()
    }
}

impl fmt::Display for Tally {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} passed, {} failed, {} skipped", self.passed, self.failed.len(), self.skipped.len())
    }
}

impl Sum for Tally {
    fn sum<I: Iterator<Item = Self>>(tallies: I) -> Self {
        tallies.fold(Self::default(), |mut total, tally| {
            total.passed += tally.passed;
            total.names.extend(tally.names);
            total.failed.extend(tally.failed);
            total.skipped.extend(tally.skipped);
            total
        })
    }
}

/// Where a Rust test has panicked, and the first line of its message. CI may show only the end of the output.
fn cause(log: &str, test: &str) -> String {
    let thread = format!("thread '{test}'");
    let lines = log.lines().skip_while(|line| !line.starts_with(&thread)).take(2);
    lines.map(|line| format!("\n    {:.300}", line.rsplit("panicked at ").next().unwrap_or(line))).collect()
}

fn number_before(text: &str, word: &str) -> usize {
    let number = text.split_once(word).and_then(|(before, _)| before.rsplit(' ').next()?.parse().ok());
    number.unwrap_or_default()
}

/// The name of a test with this outcome, and the rest of its line.
fn rust_test<'a>(line: &'a str, outcome: &str) -> Option<(&'a str, &'a str)> {
    line.strip_prefix("test ")?.split_once(outcome)
}

fn unittest_failure(line: &str) -> Option<&str> {
    let test = line.strip_prefix("FAIL: ").or_else(|| line.strip_prefix("ERROR: "))?;
    test.starts_with("test").then_some(test)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_skipped_test_does_not_count_as_passed() {
        let log = "test a ... ok\ntest b ... \nskipped b: needs Java\nok\nskipped c: needs Java\nskipped c: needs Java\n\
                   test c ... ok\ntest d ... ignored, takes minutes\ntest helper ... ignored\ntest e ... FAILED\n\
                   test result: FAILED. 3 passed; 1 failed; 2 ignored; 0 measured; 9 filtered out\n";
        let tally = Tally::read("s", log, false);
        assert_eq!(tally.to_string(), "1 passed, 1 failed, 3 skipped");
        assert_eq!(tally.details(), "skipped 2 tests: needs Java\nskipped s d: takes minutes\nFAILED s e\n");
    }

    #[test]
    fn a_failure_is_listed_with_its_cause() {
        let log = "test a ... FAILED\nthread 'a' (7) panicked at a.rs:1:2:\nno worker\nits log\n";
        assert_eq!(Tally::read("s", log, false).details(), "FAILED s a\n    a.rs:1:2:\n    no worker\n");
    }

    #[test]
    fn the_output_of_unittest_is_counted() {
        let log = "test_a (t.T) ... ok\ntest_b (t.T) ... skipped 'needs root'\ntest_c (t.T) ... FAIL\n\
                   FAIL: test_c (t.T)\nRan 3 tests in 0.1s\n";
        let tally = Tally::read("s", log, false);
        assert_eq!(tally.to_string(), "1 passed, 1 failed, 1 skipped");
        assert_eq!(tally.details(), "skipped s test_b (t.T): needs root\nFAILED s test_c (t.T)\n");
    }

    #[test]
    fn a_crash_is_a_failure() {
        let total: Tally = [Tally::read("s", "test a ... ok\n", false), Tally::default()].into_iter().sum();
        assert_eq!(total.details(), "FAILED s ended with an error\n");
    }
}
