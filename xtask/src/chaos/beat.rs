//! Three schedulers on each broker. The leader is killed, frozen and cut off, and the broker restarts. Afterwards the
//! ids in the queue are compared with those of the runs that were due.

use std::path::Path;
use std::process::Command;
use std::thread;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::{Context, Result, anyhow, bail};
use celeriac_testkit::{Process, Proxy, Signal, TempDir, eventually};
use serde_json::Value;

use crate::bench::table::print;
use crate::broker::Broker;
use crate::cargo::output;
use crate::files::workspace_file;

pub const USAGE: &str =
    "cargo xtask chaos --beat [--times N] [--broker rabbitmq|redis|sqlite] [--again SECONDS]";
const HEAD: [&str; 8] =
    ["", "faults", "due", "missing", "repeated", "latest: kill, freeze, cut", "stop", "restart"];
const FROZEN: Duration = Duration::from_secs(30);
const CUT_OFF: Duration = Duration::from_secs(12);
const DEADLINE: Duration = Duration::from_secs(120);
/// Ten runs a second, so that some faults come within a publish.
const ENTRIES: usize = 10;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fault {
    Killed,
    Frozen,
    CutOff,
    Stopped,
    BrokerRestarted,
}

/// Plays `--times` faults on each broker, all brokers at once. Returns whether all outcomes are as documented.
///
/// # Errors
/// When the arguments are wrong, or a scheduler does not recover.
pub fn play(args: &[&str], python: &Path) -> Result<bool> {
    let (mut times, mut brokers, mut limit) = (100, vec!["rabbitmq", "redis", "sqlite"], 10.0);
    for pair in args.chunks(2) {
        match pair {
            ["--times", value] => times = value.parse().context("--times")?,
            ["--again", value] => limit = value.parse().context("--again")?,
            ["--broker", value] if brokers.contains(value) => brokers = vec![value],
            _ => bail!("usage: {USAGE}"),
        }
    }
    let outcomes = thread::scope(|scope| {
        let rounds: Vec<_> =
            brokers.iter().map(|name| scope.spawn(move || round(name, times, limit, python))).collect();
        rounds
            .into_iter()
            .map(|round| round.join().map_err(|_| anyhow!("a round has failed"))?)
            .collect::<Result<Vec<_>>>()
    })?;
    let (rows, verdicts): (Vec<_>, Vec<_>) = outcomes.into_iter().unzip();
    print(&HEAD, &rows);
    Ok(!verdicts.contains(&false))
}

fn round(name: &str, times: usize, limit: f64, python: &Path) -> Result<(Vec<String>, bool)> {
    use Fault::{BrokerRestarted, CutOff, Frozen, Killed, Stopped};
    let mut site = Site::start((name != "sqlite").then(|| Broker::start(name)), python);
    let faults = if site.broker.is_some() {
        &[Killed, Frozen, CutOff, Stopped, BrokerRestarted][..]
    } else {
        &[Killed, Frozen, Stopped]
    };
    site.leader();
    let before = site.list()?;
    let mut starts = Vec::new();
    for fault in faults.iter().cycle().take(times) {
        starts.push((now(), *fault));
        site.inject(*fault);
        site.wait_until_current()?;
    }
    let end = now();
    site.wait_until_current()?;
    for instance in &site.instances {
        instance.signal(Signal::TERM);
        instance.wait(DEADLINE);
    }
    let tally = output(site.command(python, site.url(None)).args([
        "proj.py",
        &before.to_string(),
        &end.to_string(),
    ]))?;
    let tally: Value = serde_json::from_str(&tally)?;
    let [due, missing] = ["due", "missing"].map(|name| tally[name].as_u64().unwrap_or(u64::MAX));
    let listed = |name: &str| tally[name].as_array().into_iter().flatten();
    // The number and the kind of the last fault before a task was sent.
    let fault_at = |sent: &Value| {
        let number = starts.iter().rposition(|(start, _)| Some(*start) <= sent.as_f64())?;
        Some((number, starts[number].1))
    };
    let latest = |kinds: &[Fault]| {
        let runs =
            listed("late").filter(|run| fault_at(&run[0]).is_some_and(|(_, fault)| kinds.contains(&fault)));
        runs.filter_map(|run| run[1].as_f64()).fold(0.0, f64::max)
    };
    let late = [&[Killed, Frozen, CutOff][..], &[Stopped], &[BrokerRestarted]].map(latest);
    // RabbitMQ may repeat the runs of the one commit that a fault has interrupted, and a clean exit interrupts none.
    let repeats: Vec<_> = listed("repeated").map(fault_at).collect();
    let is_documented = |repeat: &Option<(usize, Fault)>| {
        name == "rabbitmq"
            && repeat.is_some_and(|(_, fault)| fault != Stopped)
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

fn now() -> f64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs_f64()
}

/// Three schedulers, each behind a proxy of its own unless the broker is a file.
struct Site<'a> {
    instances: Vec<Process>,
    proxies: Vec<Proxy>,
    broker: Option<Broker>,
    files: TempDir,
    python: &'a Path,
}

impl<'a> Site<'a> {
    fn start(broker: Option<Broker>, python: &'a Path) -> Self {
        let proxies = broker.iter().flat_map(|broker| [broker.port(); 3]).map(Proxy::start).collect();
        let mut site = Site { instances: Vec::new(), proxies, broker, files: TempDir::new(), python };
        site.files.write("proj.py", workspace_file("tests/operations/tests/apps/periodic.py"));
        site.instances = (0..3).map(|index| site.start_instance(index)).collect();
        site
    }

    /// The broker, through the proxy of an instance or directly.
    fn url(&self, instance: Option<usize>) -> String {
        match &self.broker {
            Some(broker) => broker.url(instance.map_or(broker.port(), |index| self.proxies[index].port())),
            None => format!("sqla+sqlite:///{}", self.files.path().join("broker.db").display()),
        }
    }

    fn command(&self, program: &Path, url: String) -> Command {
        let mut command = Command::new(program);
        command.current_dir(self.files.path()).env("CELERY_BROKER_URL", url);
        command.env(
            "SCHEDULE",
            format!("for number in range({ENTRIES}): add(str(number), 0.95 + number / 100)"),
        );
        command
    }

    fn celeriac(&self, instance: Option<usize>) -> Command {
        let program = std::env::current_exe().unwrap_or_default().with_file_name("celeriac");
        let mut command = self.command(&program, self.url(instance));
        command.env("CELERY_WORKER_EXECUTABLE", self.python);
        command
    }

    fn start_instance(&self, index: usize) -> Process {
        let instance = Process::start(self.celeriac(Some(index)).args(["-A", "proj", "beat", "-l", "info"]));
        instance.wait_for_line("sends the tasks of", DEADLINE);
        instance
    }

    /// The instance whose log says that it sends.
    fn leader(&self) -> usize {
        let sends = |instance: &Process| instance.stderr().matches("Sending due task").count();
        let before: Vec<_> = self.instances.iter().map(sends).collect();
        eventually(DEADLINE, "a leader", || {
            self.instances.iter().zip(&before).position(|(one, before)| sends(one) > before + 3)
        })
    }

    fn list(&self) -> Result<Value> {
        Ok(serde_json::from_str(&output(self.celeriac(None).args(["schedule", "list", "--json"]))?)?)
    }

    /// Waits until all runs that are due by now are sent.
    fn wait_until_current(&self) -> Result<()> {
        let (start, deadline) = (now(), now() + DEADLINE.as_secs_f64());
        let next = |entry: &Value| chrono::DateTime::parse_from_rfc3339(entry["next_run"].as_str()?).ok();
        let is_current = |entry: &Value| next(entry).is_some_and(|next| next.timestamp() as f64 > start);
        // An earlier question would wait for the schedule too, and could take the turn of the next leader.
        self.leader();
        while !self.list()?.as_array().is_some_and(|entries| entries.iter().all(is_current)) {
            anyhow::ensure!(now() < deadline, "the schedulers have not caught up");
            thread::sleep(Duration::from_millis(500));
        }
        Ok(())
    }

    fn inject(&mut self, fault: Fault) {
        let index = self.leader();
        // Not right after a run.
        thread::sleep(Duration::from_secs_f64(now().fract() * 1000.0 % 0.3));
        let leader = &self.instances[index];
        match fault {
            Fault::Killed => leader.kill(),
            Fault::Stopped => {
                leader.signal(Signal::TERM);
                leader.wait(DEADLINE);
            }
            Fault::Frozen => {
                leader.signal_group(Signal::STOP);
                thread::sleep(FROZEN);
                leader.signal_group(Signal::CONT);
            }
            Fault::CutOff => {
                self.proxies[index].stall(true);
                thread::sleep(CUT_OFF);
                self.proxies[index].stall(false);
            }
            Fault::BrokerRestarted => self.broker.iter().for_each(Broker::restart),
        }
        if matches!(fault, Fault::Killed | Fault::Stopped) {
            self.instances[index] = self.start_instance(index);
        }
    }
}
