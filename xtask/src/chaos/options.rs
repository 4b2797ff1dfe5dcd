//! The command line of `cargo xtask chaos`.

use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::{Context, Result, bail, ensure};

use super::plan::{
    Deployment, LimitStore, SCENARIOS, Size, generate, generate_limited, generate_refusal, scenarios,
};
use crate::cloud::Cloud;

const USAGE: &str = "\
usage: cargo xtask chaos [--seed N[,N...]] [--seeds COUNT] [--broker NAME]   deployments from these seeds on; by default 10 new ones
       cargo xtask chaos --scenario all|NAME[,NAME...] [--broker NAME] [--tasks N] [--times N] [--idle SECONDS]
options: --at-once N                so many deployments run at once
         --limits                   the seeds draw deployments with limited tasks
         --limit-store postgresql|broker   their store, and that of the scenario limits: a server of its own, or the broker's
         --delivery celery          runs the seeds with that preset and no refusals, and allows none of the cures' trade-offs
         --replays N                how often both workers repeat a deployment in which they differ; by default 3
         --program PATH             the worker to judge, instead of a debug build; `celery` compares Celery with itself
         --faults with|without|refusals   only those deployments of each seed; refusals are among the first
         --list                     prints the deployments, and runs none";

pub struct Options<'a> {
    pub deployments: Vec<Deployment>,
    pub at_once: usize,
    pub replays: usize,
    pub program: Option<&'a str>,
    pub only_lists: bool,
}

impl<'a> Options<'a> {
    /// # Errors
    /// With the usage.
    pub fn parse(args: &[&'a str]) -> Result<Self> {
        let names: Vec<_> = SCENARIOS.iter().map(|(name, ..)| *name).collect();
        let usage = || format!("{USAGE}\nscenarios: {}\n{}", names.join(", "), super::beat::USAGE);
        Self::read(args).map_err(|error| anyhow::anyhow!("{error:#}\n{}", usage()))
    }

    fn read(mut args: &[&'a str]) -> Result<Self> {
        let mut options =
            Options { deployments: vec![], at_once: 0, replays: 3, program: None, only_lists: false };
        let (mut seeds, mut count, mut names, mut size) = (None, None, None, Size::default());
        let (mut has_limits, mut part, mut has_preset) = (false, None, false);
        while let [name, rest @ ..] = args {
            if *name == "--list" {
                (options.only_lists, args) = (true, rest);
                continue;
            }
            if *name == "--limits" {
                (has_limits, args) = (true, rest);
                continue;
            }
            let [value, rest @ ..] = rest else { bail!("{name} is no option, or lacks its value") };
            match *name {
                "--seed" => seeds = Some(value.split(',').map(str::parse).collect::<Result<Vec<u64>, _>>()?),
                "--seeds" => count = Some(value.parse()?),
                "--scenario" => names = Some(*value),
                "--broker" => {
                    let mut all = SCENARIOS.iter().flat_map(|(_, brokers, _)| *brokers);
                    size.broker = Some(all.find(|one| *one == value).context("there is no such broker")?);
                }
                "--limit-store" if *value == "postgresql" => size.limit_store = Some(LimitStore::Postgres),
                "--limit-store" if *value == "broker" => size.limit_store = Some(LimitStore::Broker),
                "--faults" if ["with", "without", "refusals"].contains(value) => part = Some(*value),
                "--delivery" if ["standard", "celery"].contains(value) => has_preset = *value == "celery",
                "--tasks" => size.tasks = Some(value.parse()?),
                "--times" => size.times = Some(value.parse()?),
                "--idle" => size.idle = Some(value.parse()?),
                "--at-once" => options.at_once = value.parse()?,
                "--replays" => options.replays = value.parse()?,
                "--program" => options.program = Some(value),
                _ => bail!("{name} is no option"),
            }
            args = rest;
        }
        ensure!(!has_preset || names.is_none() && !has_limits, "only seeds without limits take --delivery");
        ensure!(
            size.limit_store.is_none() || has_limits || names == Some("limits"),
            "--limit-store needs --limits, or the scenario limits"
        );
        ensure!(
            size.limit_store != Some(LimitStore::Broker) || size.broker == Some("postgresql"),
            "--limit-store broker needs --broker postgresql"
        );
        if let Some(names) = names {
            for name in names.split(',') {
                let mut chosen = SCENARIOS.iter().filter(|one| ["all", one.0].contains(&name)).peekable();
                ensure!(chosen.peek().is_some(), "there is no scenario {name}");
                options.deployments.extend(chosen.flat_map(|scenario| scenarios(scenario, size)));
            }
            ensure!(!options.deployments.is_empty(), "no such scenario runs on this broker");
        } else {
            let count = count.unwrap_or(if seeds.is_some() { 1 } else { 10 });
            let seeds = seeds.unwrap_or(vec![SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs()]);
            ensure!(
                size.broker.is_none_or(|name| !Cloud::NAMES.contains(&name)),
                "no seed runs on this broker"
            );
            for seed in seeds.iter().flat_map(|first| *first..first + count) {
                // Limits change what becomes of calls, so only harms can be compared with Celery's.
                if has_limits {
                    options.deployments.push(generate_limited(seed, size.broker, size.limit_store));
                    continue;
                }
                let deployment = generate(seed, size.broker, None);
                let deployment = if has_preset { deployment.with_preset() } else { deployment };
                let calm = deployment.without_faults();
                // With the preset, both workers lose all that they run during a refusal, so only their speed would differ.
                let refusal = generate_refusal(seed, size.broker).filter(|_| !has_preset);
                options.deployments.extend(matches!(part, None | Some("with")).then_some(deployment));
                options.deployments.extend(refusal.filter(|_| part != Some("without")));
                options.deployments.extend(matches!(part, None | Some("without")).then_some(calm));
            }
            ensure!(!options.deployments.is_empty(), "these seeds have no such deployment");
        }
        if options.at_once == 0 {
            // A generated deployment mostly waits. A scenario keeps the machine busy, and measures pauses.
            options.at_once = if names.is_some() { 1 } else { 6 };
        }
        Ok(options)
    }
}
