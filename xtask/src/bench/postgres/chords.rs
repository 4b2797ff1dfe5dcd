//! What chords cost an idle worker while they wait for a part.

use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};

use super::contender::{Contender, Programs, client};
use super::idle::{CALM, QUERIES};
use super::server::Server;
use super::trial::Trial;
use crate::bench::cpu;
use crate::bench::driver::Figures;
use crate::cargo::output;

pub const NAMES: [&str; 2] = ["plain", "waiting"];
pub const QUERY_TIME: &str = "their time, ms/s";
pub const WORKER_CPU: &str = "worker's CPU, ms/s";

const SPAN: Duration = Duration::from_secs(20);

/// Two workers rest at the same time. The second has run one part of each of `count` chords.
pub fn measure(programs: &Programs, server: &Server, count: u32) -> Result<Vec<Figures>> {
    let mut sites = Vec::new();
    for chords in [0, count] {
        let trial = Trial::new(Contender::Standard, programs, server)?;
        server.count_queries(&trial.database);
        trial.fill(1)?;
        let workers = trial.start_workers();
        output(&mut client(&trial.launcher, &format!("waiting_chords.py {chords}")))?;
        trial.wait_for(u64::from(chords) + 1, &workers)?;
        thread::sleep(CALM);
        let open = trial.sql("SELECT count(*) FROM celeriac.chord WHERE ended = 1 AND NOT is_done");
        ensure!(open == chords.to_string(), "{open} chords wait instead of {chords}");
        // Autovacuum would do this within a minute.
        trial.sql("VACUUM ANALYZE");
        sites.push((workers, trial));
    }
    let read = || -> Result<Vec<_>> {
        let mut all = Vec::new();
        for (workers, Trial { database, .. }) in &sites {
            let own = cpu::seconds(workers[0].id()) * 1e3;
            all.push((Instant::now(), [server.queries(database)?, server.query_time(database)?, own]));
        }
        Ok(all)
    };
    let earlier = read()?;
    thread::sleep(SPAN);
    let rates = earlier.into_iter().zip(read()?).map(|((begun, before), (end, after))| {
        let rate = |(at, name): (usize, _)| (name, (after[at] - before[at]) / (end - begun).as_secs_f64());
        [QUERIES, QUERY_TIME, WORKER_CPU].into_iter().enumerate().map(rate).collect()
    });
    Ok(rates.collect())
}
