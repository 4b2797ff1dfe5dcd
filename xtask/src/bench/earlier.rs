//! This build beside an earlier one: the same work, in turn, in one run.

mod idle;

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail, ensure};
use celeriac_testkit::{RabbitMq, workspace_root};

use super::hosted::contender::{self, hosted_by};
use super::options::USAGE;
use super::programs::native_by;
use super::redis::drain_list;
use super::table::{median, print};
use super::throughput::drain_by;

/// What the command line asks for.
#[derive(Debug)]
pub struct Plan {
    /// The folder with the programs `celeriac` and `hello` of the earlier build.
    folder: PathBuf,
    count: u32,
    rounds: usize,
}

impl Plan {
    /// Reads the folder and the options.
    pub fn parse(args: &[&str]) -> Result<Self> {
        let [folder, options @ ..] = args else { bail!("which earlier build?\n{USAGE}") };
        let mut plan = Self { folder: PathBuf::from(folder).canonicalize()?, count: 40_000, rounds: 5 };
        for pair in options.chunks(2) {
            match pair {
                ["--count", value] => plan.count = value.parse().context("--count")?,
                ["--rounds", value] => plan.rounds = value.parse().context("--rounds")?,
                _ => bail!("no such option, or it has no value: {}\n{USAGE}", pair.concat()),
            }
        }
        for name in ["celeriac", "hello"] {
            let program = plan.folder.join(name);
            ensure!(program.is_file(), "{} is missing", program.display());
        }
        Ok(plan)
    }
}

/// The two figures of one round of one build.
type Round = [f64; 2];

const DRAINED: [&str; 2] = ["no-op tasks/s", "us CPU a task"];
const STARTED: [&str; 2] = ["ms to ready", "MiB, PSS"];
const IDLE: [&str; 2] = ["messages delivered/s", "CPU %"];

/// Measures both builds, several rounds, and prints medians and ratios.
///
/// # Errors
/// When this build does not compile, or a worker does no work.
pub fn earlier(plan: &Plan) -> Result<()> {
    contender::build()?;
    let release = workspace_root().join("target/release");
    let hosted = [plan.folder.join("celeriac"), release.join("celeriac")];
    let native = [plan.folder.join("hello"), release.join("examples/hello")];
    let server = RabbitMq::start_plain();
    let on_rabbitmq = |name: &str, worker: &dyn Fn(&str) -> std::process::Command| -> Result<Round> {
        let vhost = server.vhost();
        let round = drain_by(&vhost, name, &worker(&vhost.url()), plan.count)?;
        Ok([round.tasks_per_second, round.cpu_per_task])
    };
    let on_redis = |worker: &dyn Fn(&str) -> std::process::Command| -> Result<Round> {
        let round = drain_list("celeriac", worker, plan.count)?;
        Ok([round.tasks_per_second, round.cpu_per_task])
    };
    let python = |program: &Path, url: &str| hosted_by(program, url, &["-c", "2", "-l", "warning"]);
    let rust = |program: &Path, url: &str| native_by(program, url, "warning");
    let mut rows = Vec::new();
    rows.extend(compare("Python app, RabbitMQ", DRAINED, plan.rounds, &hosted, |program| {
        on_rabbitmq("celeriac", &|url| python(program, url))
    })?);
    rows.extend(compare("Python app, Redis", DRAINED, plan.rounds, &hosted, |program| {
        on_redis(&|url| python(program, url))
    })?);
    rows.extend(compare("tasks in Rust, RabbitMQ", DRAINED, plan.rounds, &native, |program| {
        on_rabbitmq("hello", &|url| rust(program, url))
    })?);
    rows.extend(compare("tasks in Rust, Redis", DRAINED, plan.rounds, &native, |program| {
        on_redis(&|url| rust(program, url))
    })?);
    // A start is short and varies much, an idle cluster is slow and steady.
    let (many, few) = (plan.rounds * 3, plan.rounds.min(2));
    rows.extend(compare("Python app", STARTED, many, &hosted, |program| {
        let vhost = server.vhost();
        idle::start(&hosted_by(program, &vhost.url(), &["-c", "2", "-l", "info"]))
    })?);
    rows.extend(compare("tasks in Rust", STARTED, many, &native, |program| {
        let vhost = server.vhost();
        idle::start(&native_by(program, &vhost.url(), "info"))
    })?);
    drop(server);
    rows.extend(compare("100 idle workers", IDLE, few, &native, |program| Ok(idle::cluster(program, 100)))?);
    print(&["median", "earlier", "this build", "this build / earlier"], &rows);
    Ok(())
}

/// Both programs in turn; the order changes each round, so that a drift of the machine harms neither.
fn compare(
    title: &str,
    figures: [&str; 2],
    count: usize,
    programs: &[PathBuf; 2],
    measure: impl Fn(&Path) -> Result<Round>,
) -> Result<[Vec<String>; 2]> {
    let mut rounds: [Vec<Round>; 2] = Default::default();
    for number in 0..count {
        for side in if number % 2 == 0 { [0, 1] } else { [1, 0] } {
            let round = measure(&programs[side])?;
            let name = if side == 0 { "earlier" } else { "this build" };
            eprintln!("{title}: {name} {:.1} {}, {:.1} {}", round[0], figures[0], round[1], figures[1]);
            rounds[side].push(round);
        }
    }
    let row = |at: usize| {
        let [earlier, now] =
            rounds.each_ref().map(|rounds| median(rounds.iter().map(|round| round[at]).collect()));
        vec![
            format!("{title}: {}", figures[at]),
            format!("{earlier:.1}"),
            format!("{now:.1}"),
            format!("{:.3}", now / earlier),
        ]
    };
    Ok([row(0), row(1)])
}
