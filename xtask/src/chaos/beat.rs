//! Three schedulers on each broker. They are deployed, killed, frozen and cut off, and the broker restarts or loses their
//! data. Afterwards the ids in the queue are compared with those of the runs that were due.

mod schedulers;

use std::path::Path;
use std::{env, thread};

use anyhow::{Context, Result, anyhow, bail};
use serde_json::Value;

use self::schedulers::{ENTRIES, FROZEN, Fault, Schedulers, now};
use crate::bench::table::print;
use crate::broker::Broker;
use crate::setup::setup;
use crate::test::build;

pub const USAGE: &str =
    "cargo xtask chaos --beat [--times N] [--broker NAME] [--again SECONDS] [--program PATH]";
const HEAD: [&str; 8] = [
    "",
    "faults",
    "due",
    "missing",
    "repeated",
    "latest: kill, freeze, cut",
    "stop, deploy",
    "restart, loss",
];

/// Plays `--times` faults on each broker, all brokers at once. Returns whether all outcomes are as documented.
///
/// # Errors
/// When the arguments are wrong, or a scheduler does not recover.
pub fn play(args: &[&str]) -> Result<bool> {
    let (mut times, mut brokers, mut limit) = (100, vec!["rabbitmq", "redis", "postgresql", "sqlite"], 10.0);
    let mut program = None;
    for pair in args.chunks(2) {
        match pair {
            ["--program", value] => program = Some(Path::new(value).canonicalize()?),
            ["--times", value] => times = value.parse().context("--times")?,
            ["--again", value] => limit = value.parse().context("--again")?,
            ["--broker", value] if brokers.contains(value) => brokers = vec![value],
            _ => bail!("usage: {USAGE}"),
        }
    }
    let tested = &match program {
        Some(program) => program,
        None => build().and_then(|_| Ok(env::current_exe()?.with_file_name("celeriac")))?,
    };
    let python = &setup()?;
    let outcomes = thread::scope(|scope| {
        let rounds: Vec<_> = brokers
            .iter()
            .map(|name| scope.spawn(move || round(name, times, limit, [python, tested])))
            .collect();
        rounds
            .into_iter()
            .map(|round| round.join().map_err(|_| anyhow!("a round has failed"))?)
            .collect::<Result<Vec<_>>>()
    })?;
    let (rows, verdicts): (Vec<_>, Vec<_>) = outcomes.into_iter().unzip();
    print(&HEAD, &rows);
    Ok(!verdicts.contains(&false))
}

fn round(name: &str, times: usize, limit: f64, programs: [&Path; 2]) -> Result<(Vec<String>, bool)> {
    use Fault::{BrokerRestarted, CutOff, DataLost, Deployed, Frozen, Killed, Stopped};
    let mut schedulers = Schedulers::start((name != "sqlite").then(|| Broker::start(name)), programs)?;
    let faults = match name {
        "sqlite" => &[Killed, Frozen, Stopped, Deployed][..],
        "redis" => &[Killed, Frozen, CutOff, Stopped, BrokerRestarted, Deployed, DataLost],
        _ => &[Killed, Frozen, CutOff, Stopped, BrokerRestarted, Deployed],
    };
    let mut starts = Vec::new();
    for fault in faults.iter().cycle().take(times) {
        starts.push((now(), *fault));
        schedulers.inject(*fault)?;
        schedulers.wait_until_current()?;
    }
    let tally = schedulers.finish()?;
    let [due, missing] = ["due", "missing"].map(|name| tally[name].as_u64().unwrap_or(u64::MAX));
    let listed = |name: &str| tally[name].as_array().into_iter().flatten();
    // The number and the kind of the last fault before a task was sent.
    let fault_at = |sent: &Value| {
        let number = starts.iter().rposition(|(start, _)| Some(*start) <= sent.as_f64())?;
        Some((number, starts[number].1))
    };
    let latest = |kinds: &[Fault]| {
        let runs = listed("late").filter_map(|run| Some((run[1].as_f64()?, fault_at(&run[0])?)));
        let runs = runs.filter(|(_, (_, fault))| kinds.contains(fault));
        let Some((late, (number, fault))) = runs.max_by(|one, other| one.0.total_cmp(&other.0)) else {
            return 0.0;
        };
        eprintln!("{name}: a run was {late:.2} s late after fault {number}, {fault:?}");
        late
    };
    let exits = [Stopped, Deployed];
    let late = [&[Killed, Frozen, CutOff][..], &exits, &[BrokerRestarted, DataLost]].map(latest);
    // RabbitMQ may repeat the runs of the one commit that a fault has interrupted, and a clean exit interrupts none.
    let repeats: Vec<_> = listed("repeated").map(fault_at).collect();
    let is_documented = |repeat: &Option<(usize, Fault)>| {
        name == "rabbitmq"
            && repeat.is_some_and(|(_, fault)| !exits.contains(&fault))
            && repeats.iter().filter(|other| *other == repeat).count() <= ENTRIES
    };
    // A process that is frozen within a transaction blocks the whole file.
    let most_late = if name == "sqlite" { limit + FROZEN.as_secs_f64() } else { limit };
    let is_good = due > 0
        && missing == 0
        && repeats.iter().all(is_documented)
        && late[0] <= most_late
        && late[1] <= limit / 10.0;
    let counts = [times as u64, due, missing, repeats.len() as u64].map(|count| count.to_string());
    Ok((
        [name.to_owned()].into_iter().chain(counts).chain(late.map(|late| format!("{late:.2} s"))).collect(),
        is_good,
    ))
}
