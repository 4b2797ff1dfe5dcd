//! A fleet that has nothing to do.

use std::collections::HashMap;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::Result;

use super::contender::Contender;
use super::log::now;
use super::meter::Meter;
use super::report::Row;
use super::server::Server;
use super::swarm::Swarm;
use crate::bench::cpu;
use crate::bench::table::median;
use crate::broker::Broker;

/// What workers do just after their start is no part of their rest.
pub const AFTER_START: Duration = Duration::from_secs(17);
/// How many workers are asked for their share of common pages: that walks through all of their memory.
const SAMPLE: usize = 20;

/// Counts for the time of the plan.
pub fn measure(swarm: &mut Swarm<'_>, meter: &mut Meter, row: &mut Row) -> Result<()> {
    let age = Duration::from_secs_f64((now() - swarm.ready_at().unwrap_or(0.0)).max(0.0));
    swarm.watch(AFTER_START.saturating_sub(age))?;
    let processes = |pid| match swarm.fleet.contender {
        Contender::Python => cpu::family(pid),
        Contender::Signed => vec![cpu::messaging(pid)],
        _ => vec![pid],
    };
    let workers: Vec<Vec<u32>> = swarm.alive().map(|worker| processes(worker.process.id())).collect();
    let threads =
        || workers.iter().flatten().flat_map(|pid| cpu::of_threads(*pid)).collect::<HashMap<_, _>>();

    // Questions to the broker are outside the time in which its CPU time counts.
    let (asked, before) = (Instant::now(), traffic(swarm));
    let (begun, earlier, broker_before) = (Instant::now(), threads(), swarm.server.cpu());
    thread::sleep(swarm.plan.rest);
    let broker_share = (swarm.server.cpu() - broker_before) / begun.elapsed().as_secs_f64();
    let (seconds, later) = (begun.elapsed().as_secs_f64(), threads());
    let (span, after) = (asked.elapsed().as_secs_f64(), traffic(swarm));

    for ((name, before), (_, after)) in before.into_iter().zip(after) {
        row.put(name, if name.ends_with("/s") { (after - before) / span } else { after });
    }
    let each = |at: usize| {
        let since = later.iter().map(|(id, used)| used[at] - earlier.get(id).map_or(0.0, |used| used[at]));
        since.sum::<f64>() / seconds / workers.len() as f64
    };
    row.put("wake-ups/s each", each(1));
    row.put("CPU ms/s each", each(0) * 1e3);
    row.put("threads each", later.len() as f64 / workers.len() as f64);
    let memory = |sample, of: fn(u32) -> Option<f64>| {
        median(
            workers
                .iter()
                .rev()
                .take(sample)
                .filter_map(|pids| pids.iter().map(|pid| of(*pid)).sum::<Option<f64>>())
                .collect(),
        )
    };
    row.put("MiB each", memory(workers.len(), cpu::resident_alone));
    row.put("PSS each", memory(SAMPLE, cpu::proportional));
    row.put("broker CPU %", broker_share * 1e2);
    row.put("broker MiB", swarm.server.memory());
    meter.stop(swarm, now());
    swarm.read()
}

/// The broker's own figures. Those whose names end in `/s` are totals so far.
fn traffic(swarm: &Swarm<'_>) -> Vec<(&'static str, f64)> {
    if let Server::Postgres(database) = &swarm.server {
        return database.traffic();
    }
    if let Server::Broker(Broker::RabbitMq(server)) = &swarm.server {
        let Ok(totals) = server.try_totals() else { return Vec::new() };
        let names = ["published/s", "delivered/s", "connections", "channels", "queues"];
        let figures =
            [totals.published, totals.delivered, totals.connections, totals.channels, totals.queues];
        return names.into_iter().zip(figures.map(|figure| figure as f64)).collect();
    }
    let info = swarm.server.ask_redis("INFO");
    let field =
        |name| info.lines().find_map(|line| line.strip_prefix(name)?.parse().ok()).unwrap_or(f64::NAN);
    vec![
        ("commands/s", field("total_commands_processed:")),
        ("kB/s", (field("total_net_input_bytes:") + field("total_net_output_bytes:")) / 1e3),
        ("connections", field("connected_clients:") - 1.0),
    ]
}
