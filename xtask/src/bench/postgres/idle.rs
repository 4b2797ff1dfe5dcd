//! Workers that have nothing to do: how soon they start a task, and what they ask of the server meanwhile.

use std::time::{Duration, Instant};
use std::{fs, thread};

use anyhow::Result;

use super::contender::{Contender, Programs};
use super::server::Server;
use super::trial::Trial;
use crate::bench::driver::Figures;
use crate::bench::table::median;

pub const WAIT: &str = "starts a task after, ms";
pub const QUERIES: &str = "queries/s";

/// So many tasks are timed.
const SAMPLES: u64 = 15;
/// Workers poll more often after a task.
pub const CALM: Duration = Duration::from_secs(1);
const SPAN: Duration = Duration::from_secs(6);

/// All workers run at once, and get their tasks in turn.
pub fn measure(contenders: &[Contender], programs: &Programs, server: &Server) -> Result<Vec<Figures>> {
    let trials = contenders.iter().map(|contender| Trial::new(*contender, programs, server));
    let trials = trials.collect::<Result<Vec<_>>>()?;
    let mut workers = Vec::new();
    for trial in &trials {
        server.count_queries(&trial.database);
        trial.fill(1)?;
        workers.push(trial.start_workers());
    }
    trials.iter().zip(&workers).try_for_each(|(trial, workers)| trial.wait_for(1, workers))?;
    for (trial, workers) in trials.iter().zip(&workers) {
        trial.script(&format!("trickle {SAMPLES}"))?;
        trial.wait_for(SAMPLES + 2, workers)?;
    }
    thread::sleep(CALM);
    let read = |trial: &Trial<'_>| anyhow::Ok((server.queries(&trial.database)?, Instant::now()));
    let earlier = trials.iter().map(read).collect::<Result<Vec<_>>>()?;
    thread::sleep(SPAN);
    let figures = |(trial, (before, begun)): (&Trial<'_>, (f64, Instant))| {
        let (after, end) = read(trial)?;
        let waits = fs::read_to_string(&trial.waits)?.lines().map(str::parse).collect::<Result<_, _>>()?;
        Ok(vec![
            (WAIT, median(waits)),
            (QUERIES, (after - before) / (end - begun).as_secs_f64()),
            ("connections", server.connections(&trial.database)?),
        ])
    };
    trials.iter().zip(earlier).map(figures).collect()
}
