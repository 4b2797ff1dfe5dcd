//! Limits for the whole cluster, by default on RabbitMQ with a store in Redis, beside Celery with a lock in Redis.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result};
use celeriac_testkit::{Postgres, Process, Python, RabbitMq, Redis, workspace_root};

use super::cpu;
use super::driver::{Figures, Row, run};
use super::options::Options;
use super::programs::{COMMAND, chosen};
use crate::launcher::{Launcher, finish};

const DEADLINE: Duration = Duration::from_secs(600);

/// Who runs the tasks, and the variant of `limitsapp.py`.
#[derive(Clone, Copy)]
enum Contender {
    Celery(&'static str),
    Celeriac(&'static str),
    WithoutStore,
    /// celeriac with its store there, and durable commits.
    InPostgres {
        with_broker: bool,
    },
}

/// The name of a row, its numbers of workers and of processes in each, and the option with its number of tasks.
type Scenario = (&'static str, usize, &'static str, &'static str);

pub fn limits(options: &Options) -> Result<()> {
    use Contender::{Celeriac, Celery, InPostgres, WithoutStore};
    let celeriac = chosen(options, COMMAND)?;
    let (celeriac, server) = (&celeriac, &RabbitMq::start_plain());
    let row = |scenario: Scenario, contenders: Vec<(&str, Contender)>| {
        let count: u32 = options.get(scenario.3)?;
        anyhow::Ok(Row::new(scenario.0, contenders, move |contender| {
            round(server, celeriac, *contender, scenario, count)
        }))
    };
    let contending = [
        ("Celery, retry after 1 s", Celery("1")),
        ("Celery, retry after 0.1 s", Celery("0.1")),
        ("celeriac", Celeriac("global")),
        ("its store in PostgreSQL", InPostgres { with_broker: false }),
        ("its broker there too", InPostgres { with_broker: true }),
    ];
    let rows = vec![
        row(("bursts", 2, "4", "--count"), contending.into())?,
        row(("four-keys", 2, "4", "--count"), contending.into())?,
        row(("rate", 2, "2", "--count"), vec![("global_rate_limit=50", Celeriac("global"))])?.once(),
        row(("backlog", 1, "2", "--backlog"), vec![("celeriac", Celeriac("-"))])?.once(),
        row(
            ("unlimited", 1, "2", "--unlimited"),
            vec![
                ("without a store", WithoutStore),
                ("with a store", Celeriac("-")),
                ("while others wait", Celeriac("backlog")),
            ],
        )?,
    ];
    run(options, rows)
}

fn round(
    server: &RabbitMq,
    celeriac: &Path,
    contender: Contender,
    scenario: Scenario,
    count: u32,
) -> Result<Figures> {
    let ((row, workers, processes, _), vhost, redis) = (scenario, server.vhost(), Redis::start());
    let postgres =
        matches!(contender, Contender::InPostgres { .. }).then(|| Postgres::start_with(&["--fsync=on"]));
    let database = postgres.as_ref().map(|server| server.url("postgres")).unwrap_or_default();
    let broker = match contender {
        Contender::InPostgres { with_broker: true } => database.clone(),
        _ => vhost.url(),
    };
    let (program, variant, store) = match contender {
        Contender::InPostgres { .. } => (Some(celeriac), "global", database),
        Contender::Celery(variant) => (None, variant, String::new()),
        Contender::Celeriac(variant) => (Some(celeriac), variant, redis.url(1)),
        Contender::WithoutStore => (Some(celeriac), "-", String::new()),
    };
    let launcher = Launcher::as_in_tests(&Python::find()).with_file("benches/limits/limitsapp.py").envs([
        ("CELERY_BROKER_URL", broker),
        ("PYTHONPATH", workspace_root().join("python").display().to_string()),
        ("REDIS", redis.url(0)),
        ("CELERIAC_LIMITS_URL", store),
    ]);
    let client = Process::start(&launcher.python(&format!("limitsapp.py {row} {variant} {count}")));
    client.wait_for_line("sent", DEADLINE);
    let line = |number| format!("-A limitsapp worker -l warning -c {processes} -n w{number}@h");
    let workers: Vec<_> =
        (0..workers).map(|number| Process::start(&launcher.celery(program, &line(number)))).collect();
    let memory = |line| {
        client.wait_for_line(line, DEADLINE);
        cpu::resident(cpu::messaging(workers[0].id())).unwrap_or(f64::NAN)
    };
    let sizes =
        if row == "backlog" { ["stored 0", "stored 1", "stored 2"].map(memory).into() } else { Vec::new() };
    let figures: Vec<f64> =
        serde_json::from_str(finish(&client, DEADLINE)?.lines().last().context("no figures")?)?;
    let of_backlog = ["another key starts after: p50, ms", "most, ms", "MiB at a tenth", "at half", "at all"];
    let names = if row == "backlog" { &of_backlog[..] } else { &["tasks/s"] };
    Ok(names.iter().copied().zip(figures.into_iter().chain(sizes)).collect())
}
