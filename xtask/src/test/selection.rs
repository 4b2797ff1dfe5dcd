//! Which tests run: the quick ones, all, or those that the arguments name.

use anyhow::{Result, bail, ensure};

use super::suite::Suite;

pub const USAGE: &str = "\
usage: cargo xtask test                      the quick suites
       cargo xtask test --all                the slow suites too
       cargo xtask test --suite NAME...      whole suites: `redis` is crates/redis/tests, `redis-unit` its unit tests
       cargo xtask test [--suite NAME] [FILTER...] [-- OPTIONS]
                                             the Rust tests whose names contain a filter; OPTIONS go to the harness";

/// Suites that only `--all` runs.
const SLOW_SUITES: [&str; 4] = ["operations", "macros", "doc", "testkit"];
/// Modules that only `--all` runs, by suite.
const SLOW_MODULES: [(&str, &[&str]); 6] = [
    (
        "celeriac",
        &[
            "cluster::",
            "hosted::kills",
            "servers::",
            "redis::canvas",
            "workflows::kills",
            "workflows::outages",
        ],
    ),
    ("redis", &["load::", "crashes::", "large::"]),
    ("amqp", &["load::"]),
    ("gcpubsub", &["load::"]),
    ("sqlite", &["load::"]),
    ("sqs", &["load::"]),
];
/// The longest suites. They start first, so that none of them runs alone at the end.
const LONGEST: [&str; 9] =
    ["operations", "celeriac", "cli", "redis", "amqp", "macros", "python-package", "doc", "testkit"];

/// The arguments of `cargo xtask test`.
#[derive(Debug, Default)]
pub struct Selection<'a> {
    all: bool,
    suites: Vec<&'a str>,
    filters: Vec<&'a str>,
    /// Options for Rust's test harness.
    harness: Vec<&'a str>,
}

impl<'a> Selection<'a> {
    /// # Errors
    /// On an unknown option.
    pub fn parse(mut args: &[&'a str]) -> Result<Self> {
        let mut selection = Self::default();
        loop {
            args = match args {
                [] => return Ok(selection),
                ["--", rest @ ..] => {
                    selection.harness.extend(rest);
                    &[]
                }
                ["--all", rest @ ..] => {
                    selection.all = true;
                    rest
                }
                ["--suite", name, rest @ ..] => {
                    selection.suites.push(name);
                    rest
                }
                [option, ..] if option.starts_with('-') => bail!("unknown option {option}\n{USAGE}"),
                [filter, rest @ ..] => {
                    selection.filters.push(filter);
                    rest
                }
            };
        }
    }

    pub fn is_quick(&self) -> bool {
        !self.all && self.suites.is_empty() && !self.has_arguments()
    }

    pub fn filters(&self) -> &[&str] {
        &self.filters
    }

    /// Whether the output of tests that pass is wanted.
    pub fn shows_output(&self) -> bool {
        self.harness
            .iter()
            .any(|option| ["--nocapture", "--no-capture", "--show-output", "--list"].contains(option))
    }

    /// Returns the selected suites with their filters, the longest first.
    ///
    /// # Errors
    /// When a named suite does not exist.
    pub fn apply(&self, mut suites: Vec<Suite>) -> Result<Vec<Suite>> {
        let mut names: Vec<&str> = suites.iter().map(|suite| suite.name.as_str()).collect();
        names.sort_unstable();
        for name in self.suites.iter().chain(&SLOW_SUITES).chain(&LONGEST) {
            ensure!(names.contains(name), "there is no suite {name}; the suites are {}", names.join(", "));
        }
        suites.retain(|suite| self.includes(suite));
        for suite in &mut suites {
            suite.command.args(&self.filters).args(&self.harness);
            let slow = SLOW_MODULES.iter().filter(|(name, _)| self.is_quick() && *name == suite.name);
            suite.command.args(slow.flat_map(|(_, modules)| *modules).flat_map(|module| ["--skip", module]));
        }
        suites.sort_by_key(|suite| {
            LONGEST.iter().position(|name| *name == suite.name).unwrap_or(LONGEST.len())
        });
        Ok(suites)
    }

    fn includes(&self, suite: &Suite) -> bool {
        let name = suite.name.as_str();
        if self.is_quick() {
            return !SLOW_SUITES.contains(&name);
        }
        (self.suites.is_empty() || self.suites.contains(&name))
            && (suite.takes_filters || !self.has_arguments())
    }

    fn has_arguments(&self) -> bool {
        !self.filters.is_empty() || !self.harness.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    /// Each selected suite, followed by its arguments.
    fn select(args: &[&str]) -> Result<Vec<String>> {
        let suite = |name: &str| Suite {
            name: name.to_owned(),
            command: Command::new("test"),
            takes_filters: name != "other",
        };
        let suites = ["other"].into_iter().chain(LONGEST).map(suite).collect();
        let line = |suite: Suite| {
            let args = suite.command.get_args().map(|arg| format!(" {}", arg.display()));
            suite.name.clone() + &args.collect::<String>()
        };
        Ok(Selection::parse(args)?.apply(suites)?.into_iter().map(line).collect())
    }

    #[test]
    fn only_the_quick_run_leaves_tests_out() -> Result<()> {
        assert_eq!(select(&["--all"])?, [&LONGEST[..], &["other"]].concat());
        let quick = select(&[])?;
        assert_eq!(quick.len(), LONGEST.len() + 1 - SLOW_SUITES.len());
        assert!(quick[0].starts_with("celeriac --skip cluster::"), "{quick:?}");
        assert_eq!(select(&["--suite", "celeriac", "--suite", "doc"])?, ["celeriac", "doc"]);
        Ok(())
    }

    #[test]
    fn filters_reach_every_suite_that_takes_them() -> Result<()> {
        assert_eq!(select(&["a::", "--", "--exact"])?, LONGEST.map(|name| format!("{name} a:: --exact")));
        assert!(select(&["--suite", "missing"]).is_err());
        assert!(select(&["--release"]).is_err());
        Ok(())
    }
}
