//! No-op tasks from a queue that the same library filled beforehand.

use std::process::Command;

use anyhow::{Context, Result, bail, ensure};
use celeriac_testkit::{Python, Redis, TempDir};

use super::package::{self, Broker, Library, finish};
use crate::bench::cpu;
use crate::bench::driver::Row;

/// Tasks that run at once.
pub const CONCURRENCIES: [u32; 2] = [100, 8];
/// Tasks that a tuned worker takes in advance: apalis's batch size, celeriac's prefetch count.
const AHEAD: u32 = 1000;

/// apalis-redis 1.0.0 sends every task to its set of scheduled tasks. A worker moves all due ones to the queue in one
/// call, which fails beyond about 8,000: "too many results to unpack". This moves them before the clock starts.
const PROMOTE: &str = "
for _, id in ipairs(redis.call('ZRANGE', 'library:scheduled', 0, -1)) do redis.call('RPUSH', 'library:active', id) end
redis.call('DEL', 'library:scheduled')";

const CONTENDERS: [Contender; 6] = [
    Contender { library: Library::Apalis, tuned: false, results: true },
    Contender { library: Library::Apalis, tuned: true, results: true },
    Contender { library: Library::Celeriac, tuned: false, results: true },
    Contender { library: Library::Celeriac, tuned: true, results: true },
    Contender { library: Library::Celeriac, tuned: false, results: false },
    Contender { library: Library::Celeriac, tuned: true, results: false },
];

pub fn row(broker: Broker, concurrency: u32, count: u32) -> Row<'static> {
    let contenders = CONTENDERS.map(|contender| (contender.name(), contender));
    let name = format!("{}-{concurrency}", broker.name());
    Row::new(name, contenders, move |contender| {
        let Drained { seconds, cpu, .. } = drain(*contender, broker, "drain", [count, concurrency])?;
        Ok(vec![("tasks/s", 1.0 / seconds), ("CPU a task, us", cpu * 1e6)])
    })
}

/// What a task costs a tuned apalis, and celeriac with its defaults.
pub fn costs(broker: Broker, count: u32) -> Row<'static> {
    let contenders = [CONTENDERS[1], CONTENDERS[2]].map(|contender| (contender.name(), contender));
    let measure = move |contender: &Contender| {
        let Drained { allocations, allocated, calls, bytes, .. } =
            drain(*contender, broker, "count", [count, CONCURRENCIES[0]])?;
        let (calls_name, bytes_name) = match broker {
            Broker::Redis => ("Redis's commands", "bytes to and from it"),
            Broker::Sqlite => ("reads and writes", "bytes written"),
        };
        Ok(vec![
            ("allocations", allocations),
            ("their bytes", allocated),
            (calls_name, calls),
            (bytes_name, bytes),
        ])
    };
    Row::new(format!("costs-{}", broker.name()), contenders, measure).once()
}

/// The figures of one task.
struct Drained {
    /// From the first task until the worker has stopped.
    seconds: f64,
    /// With that of Redis.
    cpu: f64,
    allocations: f64,
    allocated: f64,
    calls: f64,
    bytes: f64,
}

#[derive(Clone, Copy)]
struct Contender {
    library: Library,
    tuned: bool,
    results: bool,
}

impl Contender {
    fn name(self) -> String {
        let settings = if self.tuned { "tuned" } else { "defaults" };
        let results = if self.results { "results" } else { "no results" };
        format!("{}, {settings}, {results}", self.library.name())
    }

    fn command(self, what: &str, url: &str, numbers: [u32; 2]) -> Command {
        let mut command = package::program(&format!("with-{}", self.library.name()));
        command.args([what, url]).args(numbers.map(|number| number.to_string()));
        command.arg(if self.tuned { AHEAD.to_string() } else { "defaults".to_owned() });
        command.arg(if self.results { "results" } else { "no-results" });
        command
    }
}

fn drain(
    contender: Contender,
    broker: Broker,
    what: &str,
    numbers @ [count, _]: [u32; 2],
) -> Result<Drained> {
    let queue = Queue::new(broker);
    finish(&contender.command("fill", &queue.url(), numbers))?;
    if let (Queue::Redis(server), Library::Apalis) = (&queue, contender.library) {
        server.cli(&["EVAL", PROMOTE, "0"]);
    }
    if let Queue::Redis(server) = &queue {
        server.cli(&["CONFIG", "RESETSTAT"]);
    }
    let used = || cpu::of_ended_children() + queue.cpu();
    let before = used();
    let report = finish(&contender.command(what, &queue.url(), numbers))?;
    let cpu = used() - before;
    let figures = report.split_whitespace().map(str::parse).collect::<Result<Vec<f64>, _>>()?;
    let [seconds, calls, bytes, allocations, allocated] = figures[..] else {
        bail!("unexpected report: {report}")
    };
    let [calls, bytes] = match &queue {
        Queue::Redis(server) => traffic(server),
        Queue::Sqlite(_) => [calls, bytes],
    };
    let (left, stored) = queue.left_and_stored(contender)?;
    ensure!(left == 0, "{left} tasks are not acknowledged");
    ensure!(!contender.results || stored == count, "{stored} of {count} results are stored");
    let [seconds, cpu, allocations, allocated, calls, bytes] =
        [seconds, cpu, allocations, allocated, calls, bytes].map(|total| total / f64::from(count));
    Ok(Drained { seconds, cpu, allocations, allocated, calls, bytes })
}

/// The commands, also those inside scripts, and the bytes in both directions.
fn traffic(server: &Redis) -> [f64; 2] {
    let info = server.cli(&["INFO", "stats"]);
    let field =
        |name| info.lines().find_map(|line| line.strip_prefix(name)?.trim().parse().ok()).unwrap_or(f64::NAN);
    [field("total_commands_processed:"), field("total_net_input_bytes:") + field("total_net_output_bytes:")]
}

/// A broker for one round.
enum Queue {
    Redis(Redis),
    Sqlite(TempDir),
}

impl Queue {
    fn new(broker: Broker) -> Self {
        match broker {
            Broker::Redis => Self::Redis(package::redis()),
            Broker::Sqlite => Self::Sqlite(TempDir::new()),
        }
    }

    fn url(&self) -> String {
        match self {
            Self::Redis(server) => server.url(0),
            Self::Sqlite(dir) => format!("sqlite:{}", file(dir)),
        }
    }

    /// CPU seconds of the server.
    fn cpu(&self) -> f64 {
        match self {
            Self::Redis(server) => cpu::own(server.id()),
            Self::Sqlite(_) => 0.0,
        }
    }

    /// How many tasks wait or are leased, and how many results are stored.
    fn left_and_stored(&self, contender: Contender) -> Result<(u32, u32)> {
        let (left, stored) = match (self, contender.library) {
            (Self::Redis(_), Library::Apalis) => (
                "redis.call('LLEN', 'library:active') + #redis.call('KEYS', 'library:inflight:*')",
                "redis.call('SCARD', 'library:done')",
            ),
            (Self::Redis(_), Library::Celeriac) => (
                "redis.call('LLEN', 'celery') + redis.call('HLEN', 'unacked')",
                "#redis.call('KEYS', 'celery-task-meta-*')",
            ),
            (Self::Sqlite(_), Library::Apalis) => {
                ("Jobs WHERE status != 'Done'", "Jobs WHERE status = 'Done'")
            }
            (Self::Sqlite(_), Library::Celeriac) => (
                "kombu_message JOIN kombu_queue q ON q.id = queue_id WHERE name = 'celery'",
                "celeriac_result",
            ),
        };
        Ok((self.count(left)?, if contender.results { self.count(stored)? } else { 0 }))
    }

    /// The value of an expression in Lua, or the number of some rows.
    fn count(&self, what: &str) -> Result<u32> {
        const SELECT: &str =
            "import sqlite3, sys; print(*sqlite3.connect(sys.argv[1]).execute(sys.argv[2]).fetchone())";
        let answer = match self {
            Self::Redis(server) => server.cli(&["EVAL", &format!("return {what}"), "0"]),
            Self::Sqlite(dir) => {
                Python::find().run(SELECT, &[&file(dir), &format!("SELECT count(*) FROM {what}")], &[])
            }
        };
        answer.trim().parse().with_context(|| format!("{what}: {answer}"))
    }
}

fn file(dir: &TempDir) -> String {
    dir.path().join("tasks.db").display().to_string()
}
