//! Has things go wrong while tasks run, and counts from outside which of them are lost or run twice.

mod beat;
mod cluster;
mod fault;
mod limits;
mod round;
mod site;
mod workers;

use std::path::Path;
use std::process::ExitCode;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use anyhow::{Context, Result, bail};

use self::fault::Fault;
use self::round::{Outcome, Round};
use crate::bench::table::print;
use crate::broker::Broker;
use crate::cloud::Cloud;
use crate::setup::setup;
use crate::test::{build, build_with_clouds};

const USAGE: &str = "usage: cargo xtask chaos [--minutes N] [--tasks N] [--times N] [--seed N] [--only FAULT,...] \
                     [--broker rabbitmq|rabbitmq-cluster|redis|pubsub|sqs] [--again SECONDS] [--delay MICROSECONDS]";
const HEAD: [&str; 9] = [
    "",
    "faults",
    "late lost",
    "early twice",
    "early lost",
    "late twice",
    "results lost: early, late, chains, chords",
    "again after",
    "MiB: first, half, last",
];

struct Plan {
    minutes: u64,
    tasks: usize,
    /// How often each fault happens in a round.
    times: u32,
    seed: u64,
    /// So soon after each fault, the worker is to run new tasks.
    again: Duration,
    /// What the network adds to each round trip of the worker.
    delay: Duration,
    faults: Vec<Fault>,
    node_faults: Vec<cluster::Fault>,
    brokers: Vec<&'static str>,
}

impl Plan {
    fn parse(args: &[&str]) -> Result<Self> {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let (faults, brokers) = (Fault::ALL.to_vec(), Broker::NAMES.to_vec());
        let mut plan = Plan {
            minutes: 60,
            tasks: 10_000,
            times: 10,
            seed: now.subsec_nanos().into(),
            again: Duration::from_secs(2),
            delay: Duration::from_millis(1),
            faults,
            node_faults: cluster::Fault::ALL.to_vec(),
            brokers,
        };
        for pair in args.chunks(2) {
            match pair {
                ["--minutes", value] => plan.minutes = value.parse().context("--minutes")?,
                ["--tasks", value] => plan.tasks = value.parse().context("--tasks")?,
                ["--times", value] => plan.times = value.parse().context("--times")?,
                ["--again", value] => plan.again = Duration::from_secs(value.parse().context("--again")?),
                ["--delay", value] => plan.delay = Duration::from_micros(value.parse().context("--delay")?),
                ["--seed", value] => plan.seed = value.parse().context("--seed")?,
                // A name that is not known leaves none, which is told below.
                ["--only", names] => {
                    let faults: Option<_> = names.split(',').map(Fault::from_name).collect();
                    plan.faults = faults.unwrap_or_default();
                    let faults: Option<_> = names.split(',').map(cluster::Fault::from_name).collect();
                    plan.node_faults = faults.unwrap_or_default();
                }
                ["--broker", value] => {
                    let names = Broker::NAMES.into_iter().chain(Cloud::NAMES).chain([cluster::NAME]);
                    plan.brokers = names.filter(|name| name == value).collect();
                }
                _ => bail!(
                    "{USAGE}\n       {}\n       {}\n       {}",
                    beat::USAGE,
                    limits::USAGE,
                    workers::USAGE
                ),
            }
        }
        let has_faults =
            if plan.is_on_cluster() { !plan.node_faults.is_empty() } else { !plan.faults.is_empty() };
        if !has_faults || plan.brokers.is_empty() {
            let names = Fault::ALL.map(Fault::name).join(", ");
            let of_nodes = cluster::Fault::ALL.map(cluster::Fault::name).join(", ");
            bail!("{USAGE}\nfaults: {names}\nfaults of {}: {of_nodes}", cluster::NAME);
        }
        Ok(plan)
    }

    fn is_on_cluster(&self) -> bool {
        self.brokers == [cluster::NAME]
    }
}

/// Injects each fault on each broker, as far as there is time, and prints what became of the tasks.
///
/// # Errors
/// When a server or a worker does not start.
pub fn chaos(args: &[&str]) -> Result<ExitCode> {
    if let [form @ ("--beat" | "--limits" | "--workers"), args @ ..] = args {
        let python = setup()?;
        build()?;
        let play = match *form {
            "--beat" => beat::play,
            "--limits" => limits::play,
            _ => workers::play,
        };
        return Ok(if play(args, &python)? { ExitCode::SUCCESS } else { ExitCode::FAILURE });
    }
    let plan = Plan::parse(args)?;
    let python = setup()?;
    if plan.brokers.iter().any(|name| Cloud::NAMES.contains(name)) {
        build_with_clouds()?;
    } else {
        build()?;
    }
    println!("--seed {}", plan.seed);
    let deadline = Instant::now() + Duration::from_secs(plan.minutes * 60);
    let is_good = if plan.is_on_cluster() {
        let Plan { tasks, times, seed, .. } = plan;
        cluster::play(&cluster::Plan { faults: &plan.node_faults, tasks, times, seed }, &python, deadline)?
    } else {
        play(&plan, &python, deadline)?
    };
    Ok(if is_good { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Returns whether all outcomes are as they must be.
fn play(plan: &Plan, python: &Path, deadline: Instant) -> Result<bool> {
    let (mut rows, mut is_good) = (Vec::new(), true);
    for name in &plan.brokers {
        let broker = Broker::start(name);
        if let Broker::Cloud(cloud) = &broker {
            cloud.mark_redeliveries();
        }
        for fault in &plan.faults {
            let title = format!("{}, {}", broker.title(), fault.name());
            if !fault.applies_to(&broker) {
                println!("{title}: not applicable");
                continue;
            }
            if Instant::now() > deadline {
                println!("{title}: no time left");
                continue;
            }
            let round = Round {
                fault: *fault,
                tasks: plan.tasks,
                times: plan.times,
                seed: plan.seed,
                limit: plan.again,
                delay: plan.delay,
            };
            let outcome = round.play(&broker, python)?;
            let row = row(title, &outcome);
            println!("{}", row.join("  "));
            rows.push(row);
            is_good &= outcome.is_good();
        }
    }
    println!();
    print(&HEAD, &rows);
    Ok(is_good)
}

fn row(title: String, outcome: &Outcome) -> Vec<String> {
    let [early, late] = outcome.tallies;
    let again =
        outcome.again.iter().max().map_or("-".to_owned(), |time| format!("{:.2} s", time.as_secs_f64()));
    let last = outcome.memory.len().saturating_sub(1);
    let memory = [0, last / 2, last]
        .map(|at| outcome.memory.get(at).map_or("-".to_owned(), |size| format!("{size:.1}")));
    vec![
        title,
        outcome.again.len().to_string(),
        late.lost.to_string(),
        early.repeated.to_string(),
        early.lost.to_string(),
        late.repeated.to_string(),
        outcome.missing.map(|count| count.to_string()).join(", "),
        again,
        memory.join(", "),
    ]
}
