//! The statistics of a worker (`celery/worker/worker.py`, `stats`).

use std::fs;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use celeriac_broker::BrokerUrl;
use celeriac_protocol::{Map, Value};

use super::arguments::Arguments;
use super::error::Answer;
use super::memory::processes;
use super::tasks::seconds;
use crate::consume::celery_count;
use crate::dispatch::Prefetching;
use crate::shared::Consumer;

/// The size of a disk block in the system's statistics.
const BLOCK: u64 = 512;

pub(super) fn stats(consumer: &Arc<Consumer>, _: Arguments) -> Answer {
    let mut total: Vec<_> = consumer
        .tasks
        .all()
        .iter()
        .map(|task| (task.name.clone(), task.runs.load(Ordering::Relaxed)))
        .filter(|(_, runs)| *runs > 0)
        .collect();
    total.sort();
    let total: Map = total.into_iter().map(|(name, runs)| (name, runs.into())).collect();
    let uptime = consumer.lifecycle.uptime().as_secs_f64().round();
    let mut stats = Map::from_iter([
        ("total", Value::from(total)),
        ("pid", crate::base::main_pid::get().into()),
        ("clock", consumer.clock().value().to_string().into()),
        ("uptime", (uptime as u64).into()),
        ("pool", pool(consumer).into()),
        ("broker", broker(consumer).into()),
        ("prefetch_count", u32::from(prefetch_limit(consumer)).into()),
        ("rusage", rusage().map_or_else(|| "N/A".into(), Value::from)),
        // Celery has no such key.
        ("celeriac", own_stats(consumer).into()),
    ]);
    if let Some(autoscaler) = &consumer.pool.autoscaler {
        let (bounds, executor) = (autoscaler.bounds(), &consumer.pool.executor);
        let counts = [
            ("max", bounds.max),
            ("min", bounds.min),
            ("current", executor.concurrency()),
            ("qty", executor.load()),
        ];
        let counts = counts.into_iter().map(|(name, count)| (name, Value::from(count as u64)));
        stats.insert("autoscaler", counts.collect::<Map>());
    }
    Ok(stats.into())
}

fn own_stats(consumer: &Consumer) -> Map {
    let rules = consumer.app.policy.names();
    let mut own = Map::from_iter([
        ("chatter", consumer.traffic.to_value()),
        ("lifecycle", consumer.lifecycle.to_value()),
        ("policy", Value::List(rules.into_iter().map(Value::from).collect())),
        ("prefetch", prefetching(consumer).into()),
    ]);
    if let Some(app) = &consumer.app.id {
        own.insert("app", app.as_str());
    }
    own
}

/// The prefetch limit and the counts of the messages that fill it, which show why a worker gets no more.
/// `orphaned` are the tasks of earlier connections that still run.
fn prefetching(consumer: &Consumer) -> Map {
    let Prefetching { limit, scheduled, rate_limited, orphaned, .. } = consumer.queues.prefetching();
    let held = consumer.requests.unsettled();
    let counts =
        [("held", held), ("scheduled", scheduled), ("rate_limited", rate_limited), ("orphaned", orphaned)];
    let counts = counts.into_iter().map(|(name, count)| (name, Value::from(count as u64)));
    [("limit", limit.map(i32::from).into())].into_iter().chain(counts).collect()
}

/// The prefetch count to show: Celery's, unless adaptive delivery prefetches more short tasks. 0 is no limit.
fn prefetch_limit(consumer: &Consumer) -> u16 {
    match celery_count(consumer) {
        0 => 0,
        count if consumer.queues.fixed_prefetch().is_some() => count,
        count => count.max(consumer.queues.prefetching().window), // `window` is for tasks that can run
    }
}

fn pool(consumer: &Consumer) -> Map {
    let (settings, executor) = (&consumer.settings, &consumer.pool.executor);
    let timeout = |limit: Option<_>| limit.map_or(Value::Int(0), seconds);
    let timeouts = [settings.task_soft_time_limit, settings.task_time_limit].map(timeout);
    executor.stats().into_map(executor.concurrency(), Value::List(timeouts.to_vec()))
}

/// The broker in the format of kombu (`kombu/connection.py`, `info`), without the password. Fields that the URL does
/// not determine have fixed values.
fn broker(consumer: &Consumer) -> Map {
    let transport = &consumer.broker.transport;
    let url = BrokerUrl::parse(&transport.display_url()).ok();
    let text = |text: Option<&str>| Value::from(text.filter(|text| !text.is_empty()));
    let url = url.as_ref();
    let scheme = url.map_or("", |url| url.scheme.as_str());
    let amqp = transport.quirks().speaks_amqp;
    let is_secure = scheme == "amqps" || scheme.starts_with("rediss");
    let default_port = if is_secure { 5671 } else { 5672 };
    let port = url.and_then(|url| url.port).or(amqp.then_some(default_port));
    Map::from_iter([
        ("hostname", text(url.map(|url| url.host.as_str()))),
        ("userid", text(url.and_then(|url| url.user.as_deref()))),
        ("virtual_host", text(url.map(|url| url.path.as_str()).or(Some("/")))),
        ("port", port.map(i32::from).into()),
        ("insist", false.into()),
        ("ssl", is_secure.into()),
        ("transport", transport.name().into()),
        ("connect_timeout", 4.into()),
        ("transport_options", Map::new().into()),
        ("login_method", amqp.then_some("PLAIN").into()),
        ("uri_prefix", Value::Null),
        ("heartbeat", Value::Null),
        ("failover_strategy", "round-robin".into()),
        ("alternates", Value::List(Vec::new())),
        ("credential_provider", Value::Null),
    ])
}

/// The summed resource usage of the [`processes`], by the names of `getrusage`. Context switches are those of the
/// current threads. Values that Linux does not count are 0, as in `getrusage`.
fn rusage() -> Option<Map> {
    let read = |name: &str| -> Vec<String> {
        processes().filter_map(|folder| fs::read_to_string(format!("{folder}/{name}")).ok()).collect()
    };
    let (stat, status, io) = (read("stat"), read("status"), read("io"));
    let field = |number| stat.iter().filter_map(|text| stat_field(text, number)).reduce(u64::saturating_add);
    let sum = |texts: &[String], name| texts.iter().filter_map(|text| entry(text, name)).sum::<u64>();
    let ticks = rustix::param::clock_ticks_per_second().max(1) as f64;
    let threads: Vec<_> = processes()
        .filter_map(|folder| fs::read_dir(format!("{folder}/task")).ok())
        .flatten()
        .filter_map(|thread| fs::read_to_string(thread.ok()?.path().join("status")).ok())
        .collect();
    Some(Map::from_iter([
        ("utime", Value::from(field(14)? as f64 / ticks)),
        ("stime", (field(15)? as f64 / ticks).into()),
        ("maxrss", sum(&status, "VmHWM").into()),
        ("ixrss", 0.into()),
        ("idrss", 0.into()),
        ("isrss", 0.into()),
        ("minflt", field(10)?.into()),
        ("majflt", field(12)?.into()),
        ("nswap", 0.into()),
        ("inblock", (sum(&io, "read_bytes") / BLOCK).into()),
        ("oublock", (sum(&io, "write_bytes") / BLOCK).into()),
        ("msgsnd", 0.into()),
        ("msgrcv", 0.into()),
        ("nsignals", 0.into()),
        ("nvcsw", sum(&threads, "voluntary_ctxt_switches").into()),
        ("nivcsw", sum(&threads, "nonvoluntary_ctxt_switches").into()),
    ]))
}

/// A field of the file `stat`, by its number in proc(5).
fn stat_field(text: &str, number: usize) -> Option<u64> {
    // The command name may contain anything, but ends at the last parenthesis. The next field is number 3.
    text.rsplit_once(')')?.1.split_whitespace().nth(number - 3)?.parse().ok()
}

/// The number after `name:` in a file of `/proc`.
fn entry(text: &str, name: &str) -> Option<u64> {
    let line = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'))?;
    line.split_whitespace().next()?.parse().ok()
}
