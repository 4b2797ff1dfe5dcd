//! The rows of the benchmarks whose tasks do nothing.

use std::path::PathBuf;

use anyhow::{Result, ensure};

use super::drain::Backlog;
use super::driver::{Row, run};
use super::options::Options;
use super::programs::{Worker, build_as_pip, build_peers, build_release};
use super::{idle, latency, redis_cluster};
use crate::broker::Broker;

/// With this, Celery's two children hold as many messages as a worker of tasks in Rust.
const AHEAD: &[&str] = &["--prefetch-multiplier", "500"];

fn backlog(broker: &'static str, options: &Options) -> Result<Backlog> {
    build_release()?;
    Ok(Backlog { broker, count: options.get("--count")?, size: 0 })
}

fn python_apps() -> [(&'static str, Worker); 2] {
    [("Celery", Worker::CELERY), ("celeriac", Worker::python())]
}

pub fn hosted(options: &Options) -> Result<()> {
    let (backlog, seconds) = (backlog("rabbitmq", options)?, options.get("--seconds")?);
    build_peers()?;
    let with_bare = || python_apps().into_iter().chain([("RabbitMQ alone", Worker::Bare)]);
    let rows = vec![
        Row::new("drained", python_apps(), |worker| backlog.drain(worker, &[])),
        Row::new("ahead", python_apps(), |worker| backlog.drain(worker, &["--prefetch-multiplier", "64"])),
        Row::new("idle", with_bare(), latency::idle),
        Row::new("paced", with_bare(), |worker| latency::paced(worker, seconds)),
        Row::new("start", python_apps(), idle::start),
    ];
    run(options, rows)
}

pub fn throughput(options: &Options) -> Result<()> {
    let backlog = backlog("rabbitmq", options)?;
    build_peers()?;
    let workers = [("rusty-celery", Worker::Rusty), ("celeriac", Worker::rust()), ("bare", Worker::Bare)];
    run(options, vec![Row::new("drained", workers, |worker| backlog.drain(worker, &[]))])
}

pub fn redis(options: &Options) -> Result<()> {
    let (backlog, size) = (backlog("redis", options)?, options.get("--size")?);
    let native = [("Celery", (Worker::CELERY, AHEAD)), ("celeriac", (Worker::rust(), &[][..]))];
    let rows = vec![
        Row::new("hosted", python_apps(), |worker| backlog.drain(worker, &[])),
        Row::new("native", native, |(worker, options)| backlog.drain(worker, options)),
        Row::new("chatter", [("celeriac", size)], |size| redis_cluster::chatter(*size)).once(),
    ];
    run(options, rows)
}

pub fn events(options: &Options) -> Result<()> {
    let backlog = backlog("rabbitmq", options)?;
    // Celery is so much slower that a smaller sample suffices.
    let fewer = Backlog { count: backlog.count / 10, ..backlog };
    let rows = [("celeriac", backlog, Worker::rust(), &[][..]), ("celery", fewer, Worker::CELERY, AHEAD)]
        .map(|(name, backlog, worker, options)| {
            let sides = [("without", options.to_vec()), ("with events", [options, &["-E"]].concat())];
            Row::new(name, sides, move |options| backlog.drain(&worker, options))
        });
    run(options, rows.into())
}

pub fn growth(options: &Options) -> Result<()> {
    let Backlog { count, .. } = backlog("rabbitmq", options)?;
    let rows = Broker::NAMES.map(|broker| {
        let sizes = [(count, 1_000), (count * 10, 1_000), (count, 10_000), (count * 10, 10_000)];
        let backlogs =
            sizes.map(|(count, size)| (format!("{count} of {size} B"), Backlog { broker, count, size }));
        Row::new(broker, backlogs, |backlog| backlog.drain(&Worker::python(), &[]))
    });
    run(options, rows.into())
}

pub fn startup(options: &Options) -> Result<()> {
    build_release()?;
    run(
        options,
        vec![Row::new("start", [("Celery", Worker::CELERY), ("celeriac", Worker::rust())], idle::start)],
    )
}

pub fn earlier(options: &Options) -> Result<()> {
    let folder = options.get::<PathBuf>("--folder")?.canonicalize()?;
    let [celeriac, hello] = ["celeriac", "hello"].map(|name| folder.join(name));
    ensure!(celeriac.is_file(), "{} lacks `celeriac`", folder.display());
    let (count, has_rust) = (options.get("--count")?, hello.is_file());
    let this_build = if has_rust { build_release() } else { build_as_pip() }?;
    let python =
        [("earlier", Worker::Python(Some(celeriac))), ("this build", Worker::Python(Some(this_build)))];
    let rust = [("earlier", Worker::Rust(hello)), ("this build", Worker::rust())];
    let mut rows = Vec::new();
    let mut add_rows = |language: &str, workers: [(&str, Worker); 2]| {
        for broker in Broker::NAMES {
            let drain = move |worker: &Worker| Backlog { broker, count, size: 0 }.drain(worker, &[]);
            rows.push(Row::new(format!("{language}-{broker}"), workers.clone(), drain));
        }
        rows.push(Row::new(format!("{language}-start"), workers, idle::start));
    };
    add_rows("python", python);
    if has_rust {
        add_rows("rust", rust.clone());
        rows.push(Row::new("cluster", rust, |worker| Ok(idle::cluster(worker, 100))).once());
    }
    run(options, rows)
}
