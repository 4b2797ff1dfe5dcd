//! Short Python tasks on a Redis Cluster, and with many queues. `redis-server` in `PATH` chooses the version.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::Result;
use celeriac_testkit::{Process, Python, Redis, workspace_root};

use super::cpu;
use super::driver::{Figures, Row, run};
use super::options::Options;
use super::programs::{COMMAND, chosen};
use crate::broker::Broker;
use crate::launcher::{Launcher, finish, stop, wait_for_tasks};

const POLL: Duration = Duration::from_millis(10);
const DEADLINE: Duration = Duration::from_secs(600);

#[derive(Clone, Copy)]
struct Load<'a> {
    broker: &'a str,
    /// `None` is Celery's worker.
    program: Option<&'a Path>,
    count: u64,
    stores_results: bool,
    /// How many queues the worker consumes, and how many of them get the tasks.
    queues: (u32, u32),
    /// Whether the worker runs while the tasks are sent, and not after.
    is_live: bool,
}

pub fn redis(options: &Options) -> Result<()> {
    let (count, many, program) =
        (options.get("--count")?, options.get("--queues")?, chosen(options, COMMAND)?);
    let load = Load {
        broker: "redis",
        program: Some(&program),
        count,
        stores_results: false,
        queues: (1, 1),
        is_live: false,
    };
    let clusters = [("cluster", load), ("cluster-results", Load { stores_results: true, ..load })];
    let clusters = clusters.map(|(name, load)| {
        Row::new(name, [("one server", load), ("cluster", Load { broker: "redis-cluster", ..load })], measure)
    });
    let queues = [
        ("queues-redis", load),
        ("queues-redis-live", Load { is_live: true, ..load }),
        ("queues-redis-celery", Load { program: None, count: count / 5, ..load }),
        ("queues-rabbitmq", Load { broker: "rabbitmq", ..load }),
        ("queues-rabbitmq-celery", Load { broker: "rabbitmq", program: None, count: count / 5, ..load }),
        ("queues-sqlite", Load { broker: "sqlite", count: count / 5, ..load }),
    ];
    let queues = queues.map(|(name, load)| {
        let each =
            [("one queue", (1, 1)), ("one busy of many", (many, 1)), ("all of many busy", (many, many))];
        Row::new(name, each.map(|(name, queues)| (name, Load { queues, ..load })), measure)
    });
    run(options, clusters.into_iter().chain(queues).collect())
}

/// The first tenth of the tasks does not count.
fn measure(
    &Load { broker, program, count, stores_results, queues: (all, busy), is_live }: &Load<'_>,
) -> Result<Figures> {
    let launcher = Launcher::as_in_tests(&Python::find()).with_file("benches/redis/queuesapp.py");
    let server = match broker {
        "sqlite" => None,
        // As the nodes of the cluster, it keeps nothing on disk.
        "redis" => Some(Broker::Redis(Redis::start_with(&["--appendonly", "no"]))),
        name => Some(Broker::start(name)),
    };
    if let Some(Broker::Cluster(cluster)) = &server {
        cluster.replica().kill(); // one server has none either
    }
    let url =
        server.as_ref().map_or("sqla+sqlite:///broker.db".to_owned(), |server| server.url(server.port()));
    let launcher = launcher.env("PYTHONPATH", workspace_root().join("python")).env("BROKER", &url);
    let launcher =
        launcher.env("BACKEND", if stores_results { &url } else { "" }).env("QUEUES", all.to_string());
    let send = || Process::start(&launcher.python(&format!("queuesapp.py {count} {busy}")));
    if !is_live {
        finish(&send(), DEADLINE)?;
    }
    let (started, worker) =
        (Instant::now(), Process::start(&launcher.celery(program, "-A queuesapp worker -c 1")));
    worker.wait_for_line("is ready", DEADLINE);
    let (ready, _sender) = (started.elapsed().as_secs_f64(), is_live.then(send));
    let (tally, id) = (launcher.files.path().join("tally"), server.as_ref().map(Broker::id));
    let mark = |wanted| {
        let done =
            wait_for_tasks(&worker, wanted, POLL, || Ok(tally.metadata().map_or(0, |file| file.len())))?;
        anyhow::Ok((done as f64, Instant::now(), id.map_or(f64::NAN, cpu::seconds)))
    };
    let ((first, begun, before), (last, end, after)) = (mark(count / 10)?, mark(count)?);
    stop(&worker)?;
    let longest = match &server {
        // Each entry begins with its number, its time and its microseconds.
        Some(Broker::Redis(server)) => {
            let script = "local most = 0 for _, call in ipairs(redis.call('SLOWLOG', 'GET', 128)) do \
                          most = math.max(most, call[3]) end return most";
            server.cli(&["EVAL", script, "0"]).trim().parse().unwrap_or(f64::NAN) / 1e3
        }
        _ => f64::NAN,
    };
    Ok(vec![
        ("tasks/s", (last - first) / (end - begun).as_secs_f64()),
        ("CPU of the broker a task, us", (after - before) / (last - first) * 1e6),
        ("longest call above 10 ms, ms", longest),
        ("start, s", ready),
    ])
}
