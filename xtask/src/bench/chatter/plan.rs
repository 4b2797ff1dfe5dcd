//! What the command line asks for.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result};

use super::contender::{Contender, Programs};
use super::server::Server;
use crate::bench::options::Options;

const PARTS: [&str; 6] = ["storms", "plot", "requests", "bytes", "redis", "recovery"];
const STORMS: [&str; 10] =
    ["start", "rest", "long", "freeze", "cut", "deploy", "crash", "kill", "elect", "revokes"];

/// Workers that start together on a broker of their own, and what then happens to them.
#[derive(Clone, Debug)]
pub struct Fleet {
    pub contender: Contender,
    pub broker: &'static str,
    pub size: usize,
    pub storms: Vec<&'static str>,
}

#[derive(Debug)]
pub struct Plan {
    parts: Vec<&'static str>,
    pub contenders: Vec<Contender>,
    pub fleets: Vec<Fleet>,
    pub programs: Programs,
    /// How long a fleet at rest is counted.
    pub rest: Duration,
    /// How long a fleet may take to settle.
    pub limit: Duration,
    /// How long it must then stay settled.
    pub calm: Duration,
    /// How many connections may wait for the broker; 0 leaves its default.
    pub backlog: usize,
    /// Where the workers' logs are kept.
    pub logs: Option<PathBuf>,
}

impl Plan {
    /// Reads the options, and builds the programs.
    pub fn new(options: &Options) -> Result<Self> {
        let parts = options.select(PARTS.to_vec(), |part| part)?;
        let contenders = list(options, "--contenders", Contender::parse)?;
        let mut fleets = Vec::new();
        if parts.contains(&"plot") {
            fleets.extend(list(options, "--points", point)?);
        }
        if parts.contains(&"storms") {
            let storms = list(options, "--storms", |name| one_of(&STORMS, name))?;
            for broker in list(options, "--brokers", |name| one_of(&Server::names(), name))? {
                for size in list(options, "--sizes", size)? {
                    let fleet = |&contender| Fleet { contender, broker, size, storms: storms.clone() };
                    fleets.extend(contenders.iter().map(fleet));
                }
            }
        }
        let mut needed: Vec<_> = fleets.iter().map(|fleet| fleet.contender).collect();
        if parts.contains(&"requests") || parts.contains(&"bytes") {
            needed.extend(&contenders);
        }
        if parts.contains(&"redis") || parts.contains(&"recovery") {
            needed.push(Contender::This);
        }
        let seconds = |option| options.get(option).map(Duration::from_secs);
        Ok(Self {
            rest: seconds("--seconds")?,
            limit: seconds("--limit")?,
            calm: seconds("--calm")?,
            backlog: options.get("--backlog")?,
            logs: Some(options.get::<String>("--logs")?)
                .filter(|logs| logs != "-")
                .map(std::path::absolute)
                .transpose()?,
            programs: Programs::new(options, &needed)?,
            parts,
            contenders,
            fleets,
        })
    }

    pub fn has(&self, part: &str) -> bool {
        self.parts.contains(&part)
    }
}

fn list<T>(options: &Options, option: &str, parse: impl Fn(&str) -> Result<T>) -> Result<Vec<T>> {
    options.get::<String>(option)?.split(',').map(|item| parse(item).context(option.to_owned())).collect()
}

fn one_of(names: &[&'static str], name: &str) -> Result<&'static str> {
    let found = names.iter().copied().find(|known| *known == name);
    found.with_context(|| format!("{name} is not one of {}", names.join(", ")))
}

fn size(text: &str) -> Result<usize> {
    text.parse().ok().filter(|size| *size >= 4).with_context(|| format!("{text} is not a size of 4 or more"))
}

/// A fleet that only rests, for one point of the plot: `celery:40`.
fn point(text: &str) -> Result<Fleet> {
    let (name, number) = text.split_once(':').with_context(|| format!("{text} is not CONTENDER:SIZE"))?;
    Ok(Fleet {
        contender: Contender::parse(name)?,
        broker: "rabbitmq",
        size: size(number)?,
        storms: vec!["rest"],
    })
}
