//! The options of a benchmark.

use std::collections::BTreeMap;
use std::str::FromStr;

use anyhow::{Context, Result, bail, ensure};

/// The value of each option that a benchmark has.
#[derive(Debug)]
pub struct Options {
    values: BTreeMap<String, String>,
    only: Vec<String>,
}

impl Options {
    /// `defaults` names each option with its value.
    pub fn parse(defaults: &str, args: &[&str]) -> Result<Self> {
        let words: Vec<_> = defaults.split_whitespace().map(str::to_owned).collect();
        let mut values: BTreeMap<_, _> =
            words.chunks(2).map(|pair| (pair[0].clone(), pair[1].clone())).collect();
        let mut only = Vec::new();
        for pair in args.chunks(2) {
            match (pair, values.get_mut(pair[0])) {
                (["--only", names], _) => only = names.split(',').map(str::to_owned).collect(),
                ([_, given], Some(value)) => *value = (*given).to_owned(),
                _ => bail!("cannot use `{}`; the options are --only and {defaults}", pair.join(" ")),
            }
        }
        Ok(Options { values, only })
    }

    pub fn get<T: FromStr>(&self, name: &str) -> Result<T> {
        let value = self.values.get(name).with_context(|| format!("no option {name}"))?;
        value.parse().ok().with_context(|| format!("invalid value for {name}: {value}"))
    }

    /// Whether the part with this name is to run.
    pub fn selects(&self, name: &str) -> bool {
        self.only.is_empty() || self.only.iter().any(|only| only == name)
    }

    /// Those of the `parts` that `--only` selects.
    pub fn select<T>(&self, mut parts: Vec<T>, name: impl Fn(&T) -> &str) -> Result<Vec<T>> {
        let names: Vec<_> = parts.iter().map(&name).collect();
        for only in &self.only {
            ensure!(names.contains(&only.as_str()), "{only} is not one of {}", names.join(", "));
        }
        parts.retain(|part| self.selects(name(part)));
        Ok(parts)
    }
}
