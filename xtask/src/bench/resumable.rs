//! A long task under deploys and kills: resumable on celeriac, and with `acks_late` on Celery.

use std::fs;
use std::path::Path;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use celeriac_testkit::{Postgres, Process, Python, RabbitMq, Redis, Signal, Vhost, eventually};

use super::driver::{Figures, Row, run};
use super::options::Options;
use super::programs::{COMMAND, both, chosen};
use crate::launcher::{Launcher, finish, start_worker};

const DEADLINE: Duration = Duration::from_secs(900);
/// The time between SIGTERM and SIGKILL. As in a real deploy, it is far shorter than the task.
const GRACE: Duration = Duration::from_secs(3);

pub fn resumable(options: &Options) -> Result<()> {
    let (count, celeriac) = (options.get("--count")?, chosen(options, COMMAND)?);
    let (server, workers) = (&RabbitMq::start_plain(), both(&celeriac));
    let sizes = [count, 100 * count].map(|count| (format!("{count} items"), count));
    let tables = [("SQLite", false, count), ("SQLite", false, 10 * count), ("PostgreSQL", true, 10 * count)]
        .map(|(name, on_postgres, count)| (format!("{name}, {count} rows"), (on_postgres, count)));
    let rows = vec![
        Row::new("deploys", workers, move |program| {
            Export::new(server, *program).interrupt(count, 20, GRACE)
        })
        .once(),
        Row::new("kills", workers, move |program| {
            Export::new(server, *program).interrupt(count, 2, Duration::ZERO)
        })
        .once(),
        Row::new("cost", sizes, |count| Export::new(server, Some(&celeriac)).cost(*count)),
        Row::new("queryset", tables, |(on_postgres, count)| {
            let database = on_postgres.then(Postgres::start);
            Export::new(server, Some(&celeriac)).queryset(database.as_ref(), *count)
        }),
    ];
    run(options, rows)
}

/// An app with a long task, and its servers.
struct Export<'a> {
    program: Option<&'a Path>,
    app: &'static str,
    launcher: Launcher,
    _servers: (Vhost, Redis),
}

impl<'a> Export<'a> {
    fn new(server: &RabbitMq, program: Option<&'a Path>) -> Self {
        let (vhost, redis) = (server.vhost(), Redis::start());
        let launcher = Launcher::as_in_tests(&Python::find())
            .with_file("benches/resumable/exportapp.py")
            .with_file("benches/resumable/rowsapp.py")
            .envs([("CELERY_BROKER_URL", vhost.url()), ("CELERY_RESULT_BACKEND", redis.url(0))]);
        Export { program, app: "exportapp", launcher, _servers: (vhost, redis) }
    }

    /// Replaces the task's worker again and again.
    fn interrupt(&self, count: u64, times: u64, grace: Duration) -> Result<Figures> {
        // Each item notes its number and its time.
        let done =
            || fs::metadata(self.launcher.files.path().join("items")).map_or(0, |file| file.len() / 16);
        let (mut old, client, mut longest) = (self.worker(0), self.client("export", count), Duration::ZERO);
        for number in 1..=times {
            let due = done() + count / times / 2;
            eventually(DEADLINE, "items", || (done() >= due - count / times / 4).then_some(()));
            let new = self.worker(number);
            eventually(DEADLINE, "items", || (done() >= due || client.exit_status().is_some()).then_some(()));
            ensure!(client.exit_status().is_none(), "the task has ended before deploy {number}");
            let since = Instant::now();
            old.signal(if grace.is_zero() { Signal::KILL } else { Signal::TERM });
            while old.exit_status().is_none() && since.elapsed() < grace {
                sleep(Duration::from_millis(5));
            }
            longest = longest.max(since.elapsed());
            std::mem::replace(&mut old, new).kill();
        }
        let figures = figures(&client, &["items run", "most work repeated, s", "all done, s"])?;
        Ok([figures, vec![("longest exit, s", longest.as_secs_f64())]].concat())
    }

    fn cost(&self, count: u64) -> Result<Figures> {
        let _worker = self.worker(0);
        figures(&self.client("cost", count), &["an item beyond a plain loop, us", "peak RSS, MiB"])
    }

    fn queryset(mut self, database: Option<&Postgres>, count: u64) -> Result<Figures> {
        self.app = "rowsapp";
        self.launcher
            .files
            .write("database-url", database.map(|server| server.url("postgres")).unwrap_or_default());
        let _worker = self.worker(0);
        let names = ["iterator(), s", "each() / iterator()", "the same, ordered by a time", "peak RSS, MiB"];
        figures(&self.client("compare", count), &names)
    }

    fn worker(&self, number: u64) -> Process {
        let line = format!("-A {} worker -l info -c 2 -n w{number}@h", self.app);
        start_worker(&self.launcher.celery(self.program, &line))
    }

    fn client(&self, scenario: &str, count: u64) -> Process {
        Process::start(&self.launcher.python(&format!("-m {} {scenario} {count}", self.app)))
    }
}

fn figures(client: &Process, names: &[&'static str]) -> Result<Figures> {
    Ok(names.iter().copied().zip(serde_json::from_str::<Vec<f64>>(&finish(client, DEADLINE)?)?).collect())
}
