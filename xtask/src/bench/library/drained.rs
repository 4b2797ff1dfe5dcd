//! No-op tasks from a queue that the same library filled beforehand.

use std::process::Command;

use anyhow::{Context, Result, ensure};
use celeriac_testkit::{Python, Redis, TempDir};

use super::package::{self, Broker, Library, finish};
use crate::bench::cpu;
use crate::bench::driver::{Figures, Row};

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
    Row::new(name, contenders, move |contender| drain(*contender, broker, [count, concurrency]))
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

/// Measures from the first task until the worker has stopped. The CPU time includes that of Redis.
fn drain(contender: Contender, broker: Broker, numbers @ [count, _]: [u32; 2]) -> Result<Figures> {
    let queue = Queue::new(broker);
    finish(&contender.command("fill", &queue.url(), numbers))?;
    if let (Queue::Redis(server), Library::Apalis) = (&queue, contender.library) {
        server.cli(&["EVAL", PROMOTE, "0"]);
    }
    let used = || cpu::of_ended_children() + queue.cpu();
    let before = used();
    let seconds: f64 = finish(&contender.command("drain", &queue.url(), numbers))?.trim().parse()?;
    let cpu = used() - before;
    let (left, stored) = queue.left_and_stored(contender)?;
    ensure!(left == 0, "{left} tasks are not acknowledged");
    ensure!(!contender.results || stored == count, "{stored} of {count} results are stored");
    let count = f64::from(count);
    Ok(vec![("tasks/s", count / seconds), ("CPU a task, us", cpu / count * 1e6)])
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
