//! Whether the broker's tables and indexes stop growing under a steady load.

use std::collections::BTreeMap;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use celeriac_testkit::{Process, free_port};

use super::contender::{Contender, Programs, client};
use super::server::Server;
use super::trial::Trial;
use crate::bench::options::Options;
use crate::bench::table::print;
use crate::launcher::finish;

/// The run has so many periods. Each reports the largest of its samples, because sizes rise and fall with the vacuums.
const PERIODS: usize = 10;
const SAMPLES: u32 = 12;
/// A relation has stopped growing if the last periods exceed all earlier ones by at most this share, or these KiB.
const LAST_PERIODS: usize = 3;
const TOLERANCE: (f64, f64) = (0.1, 64.0);
/// Revokes last for three hours by default, so their table would grow for longer than the run.
const REVOKE_SECONDS: &str = "120";
/// The size of a table includes its overflow and its maps.
const SIZES: &str = "SELECT relname, pg_table_size(oid) / 1024 FROM pg_class
    WHERE relnamespace = 'celeriac'::regnamespace AND relkind IN ('r', 'i')";

/// The largest KiB of each relation in each period.
type Sizes = BTreeMap<String, [f64; PERIODS]>;

/// Prints the sizes after each period.
///
/// # Errors
/// When a relation still grows, or not exactly the tasks that were not revoked have run.
pub fn growth(options: &Options) -> Result<()> {
    options.select(vec!["growth"], |name| name)?;
    let (minutes, rate): (u64, u64) = (options.get("--minutes")?, options.get("--rate")?);
    let (programs, server) = (Programs::new(options)?, Server::start(&[]));
    let trial = Trial::new(Contender::Standard, &programs, &server)?;
    let launcher = trial.launcher.clone().env("CELERY_WORKER_REVOKE_EXPIRES", REVOKE_SECONDS);
    let launcher = launcher.env("FLOWER_DB", trial.launcher.files.path().join("monitor.db"));
    let celeriac = |line: &str| launcher.command(&programs.celeriac, &format!("-A with_celeriac {line}"));
    // Without a reader, events would not be stored.
    let monitor = Process::start(&celeriac(&format!("monitor --port={}", free_port())));
    let worker = [Process::start(&celeriac("worker -c 2 -E"))];
    trial.script("fill 1")?;
    trial.wait_for(1, &worker)?;
    let sender = Process::start(&client(&launcher, &format!("steady_load.py {rate} {}", minutes * 60)));

    let (begun, length) = (Instant::now(), Duration::from_secs(minutes * 60) / PERIODS as u32);
    let mut sizes = Sizes::new();
    for period in 0..PERIODS {
        for sample in 1..=SAMPLES {
            thread::sleep(
                (length * period as u32 + length * sample / SAMPLES).saturating_sub(begun.elapsed()),
            );
            for process in [&monitor, &worker[0], &sender] {
                let has_failed = process.exit_status().is_some_and(|status| !status.success());
                ensure!(!has_failed, "a process has failed:\n{}", process.log());
            }
            for line in trial.sql(SIZES).lines() {
                let (name, size) = line.split_once('|').context("a name and a size")?;
                let largest = &mut sizes.entry(name.to_owned()).or_default()[period];
                *largest = largest.max(size.parse()?);
            }
        }
        println!("{} tasks have run", trial.done()?);
        print_sizes(&sizes, period + 1, length);
    }

    let wanted = finish(&sender, length + Duration::from_secs(60))?.parse::<u64>()? + 1;
    trial.wait_for(wanted, &worker)?;
    ensure!(trial.done()? == wanted, "{} tasks have run instead of {wanted}", trial.done()?);
    let growing: Vec<_> =
        sizes.iter().filter(|(_, sizes)| grows(sizes)).map(|(name, _)| name.as_str()).collect();
    ensure!(growing.is_empty(), "these still grow: {}", growing.join(", "));
    println!("All {wanted} tasks have run, and all tables and indexes have stopped growing.");
    Ok(())
}

fn grows(sizes: &[f64; PERIODS]) -> bool {
    let (earlier, last) = sizes.split_at(PERIODS - LAST_PERIODS);
    let [earlier, last] = [earlier, last].map(|sizes| sizes.iter().copied().fold(0.0, f64::max));
    last - earlier > (earlier * TOLERANCE.0).max(TOLERANCE.1)
}

/// Prints the periods so far. Relations that have always been small only count towards the sum.
fn print_sizes(sizes: &Sizes, periods: usize, length: Duration) {
    let minutes = (1..=periods).map(|period| format!("{:.1}", length.as_secs_f64() * period as f64 / 60.0));
    let head: Vec<_> = ["largest KiB until minute".to_owned()].into_iter().chain(minutes).collect();
    let sums = std::array::from_fn(|period| sizes.values().map(|sizes| sizes[period]).sum());
    let large = sizes.iter().filter(|(_, sizes)| sizes.iter().any(|size| *size > TOLERANCE.1));
    let line = |(name, sizes): (&str, &[f64; PERIODS])| {
        [name.to_owned()].into_iter().chain(sizes[..periods].iter().map(f64::to_string)).collect()
    };
    let lines = large.map(|(name, sizes)| (name.as_str(), sizes)).chain([("all", &sums)]).map(line);
    print(&head.iter().map(String::as_str).collect::<Vec<_>>(), &lines.collect::<Vec<_>>());
    println!();
}

#[cfg(test)]
mod tests {
    use super::grows;

    #[test]
    fn a_steady_rise_is_growth_and_a_plateau_is_not() {
        assert!(grows(&std::array::from_fn(|period| 1000.0 * (period + 1) as f64)));
        assert!(!grows(&[300.0, 900.0, 1000.0, 980.0, 1000.0, 400.0, 1010.0, 1040.0, 990.0, 1050.0]));
    }
}
