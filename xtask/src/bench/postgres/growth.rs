//! Whether the tables and indexes of the broker and the result store stop growing under a steady load.
//!
//! A worker with `-E` gets `--rate` tasks a second, and the monitor reads its events. They include countdowns, chains,
//! chords, failures and revokes. A table holds about the rows of one minute, the pause between two runs of autovacuum.
//! So a machine that cannot keep the rate steady can fail the run.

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
/// A relation has stopped growing if the last periods exceed all earlier ones by at most its tolerance.
const LAST_PERIODS: usize = 3;
/// An old snapshot exists from the start of the first of these periods until that of the second.
const SNAPSHOT: (usize, usize) = (1, 3);
/// The lifetime of results, revokes and receipts. By default they last for longer than the run.
const LIFETIME: &str = "120";

/// What is sampled of each relation.
struct Gauge {
    unit: &'static str,
    query: &'static str,
    /// A share, and the least amount.
    tolerance: (f64, f64),
}

/// Rows that stay could fill the room that the snapshot has left, so they are counted too.
const GAUGES: [Gauge; 2] = [
    Gauge {
        unit: "KiB",
        // The size of a table includes its overflow and its maps.
        query: "SELECT relname, pg_table_size(oid) / 1024 FROM pg_class
            WHERE relnamespace = 'celeriac'::regnamespace AND relkind IN ('r', 'i')",
        tolerance: (0.1, 64.0),
    },
    Gauge {
        unit: "rows",
        query: "SELECT relname, substring(query_to_xml('SELECT count(*) FROM ' || oid::regclass, false, true, '')::text, '<count>([0-9]+)')
            FROM pg_class WHERE relnamespace = 'celeriac'::regnamespace AND relkind = 'r'",
        tolerance: (0.2, 200.0),
    },
];

/// The largest figure of each relation in each period.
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
    let launcher =
        trial.launcher.clone().env("CELERY_WORKER_REVOKE_EXPIRES", LIFETIME).env("RESULT_EXPIRES", LIFETIME);
    // No setting shortens the day of a receipt.
    trial.sql(&format!(
        "CREATE FUNCTION public.shorten() RETURNS trigger LANGUAGE plpgsql
         AS 'BEGIN NEW.expires_at := now() + make_interval(secs => {LIFETIME}); RETURN NEW; END';
         CREATE TRIGGER shorten BEFORE INSERT ON celeriac.receipt FOR EACH ROW EXECUTE FUNCTION public.shorten()"
    ));
    let launcher = launcher.env("FLOWER_DB", trial.launcher.files.path().join("monitor.db"));
    let celeriac = |line: &str| launcher.command(&programs.celeriac, &format!("-A with_celeriac {line}"));
    // Without a reader, events would not be stored.
    let monitor = Process::start(&celeriac(&format!("monitor --port={}", free_port())));
    let worker = [Process::start(&celeriac("worker -c 2 -E"))];
    trial.script("fill 1")?;
    trial.wait_for(1, &worker)?;
    let sender = Process::start(&client(&launcher, &format!("steady_load.py {rate} {}", minutes * 60)));

    let (begun, length) = (Instant::now(), Duration::from_secs(minutes * 60) / PERIODS as u32);
    let (mut all, mut snapshot) = (GAUGES.map(|_| Sizes::new()), None);
    for period in 0..PERIODS {
        if period == SNAPSHOT.0 {
            let seconds = length.as_secs() * (SNAPSHOT.1 - SNAPSHOT.0) as u64;
            let query = format!("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT pg_sleep({seconds}); COMMIT");
            let url = server.postgres.url(&trial.database);
            snapshot =
                Some(Process::start(launcher.command("psql", "--no-psqlrc --command").args([query, url])));
        }
        for sample in 1..=SAMPLES {
            thread::sleep(
                (length * period as u32 + length * sample / SAMPLES).saturating_sub(begun.elapsed()),
            );
            for process in [&monitor, &worker[0], &sender].into_iter().chain(&snapshot) {
                let has_failed = process.exit_status().is_some_and(|status| !status.success());
                ensure!(!has_failed, "a process has failed:\n{}", process.log());
            }
            for (gauge, sizes) in GAUGES.iter().zip(&mut all) {
                for line in trial.sql(gauge.query).lines() {
                    let (name, size) = line.split_once('|').context("a name and a size")?;
                    let largest = &mut sizes.entry(name.to_owned()).or_default()[period];
                    *largest = largest.max(size.parse()?);
                }
            }
        }
        println!("{} tasks have run", trial.done()?);
        GAUGES.iter().zip(&all).for_each(|(gauge, sizes)| gauge.print_sizes(sizes, period + 1, length));
    }
    let growing: Vec<_> = GAUGES.iter().zip(&all).flat_map(|(gauge, sizes)| gauge.judge(sizes)).collect();

    let wanted = finish(&sender, length + Duration::from_secs(60))?.parse::<u64>()? + 1;
    trial.wait_for(wanted, &worker)?;
    ensure!(trial.done()? == wanted, "{} tasks have run instead of {wanted}", trial.done()?);
    ensure!(growing.is_empty(), "these still grow: {}", growing.join(", "));
    println!("All {wanted} tasks have run, and all tables and indexes have stopped growing.");
    Ok(())
}

/// The largest figure of the earlier periods, and that of the last ones.
fn peaks(sizes: &[f64; PERIODS]) -> [f64; 2] {
    let (earlier, last) = sizes.split_at(PERIODS - LAST_PERIODS);
    [earlier, last].map(|sizes| sizes.iter().copied().fold(0.0, f64::max))
}

impl Gauge {
    fn grows(&self, sizes: &[f64; PERIODS]) -> bool {
        let [earlier, last] = peaks(sizes);
        last - earlier > (earlier * self.tolerance.0).max(self.tolerance.1)
    }

    /// Prints a verdict on each relation, and returns those that still grow.
    fn judge(&self, sizes: &Sizes) -> Vec<String> {
        let line = |(name, sizes): (&String, &[f64; PERIODS])| {
            let [earlier, last] = peaks(sizes).map(|peak| peak.to_string());
            vec![name.clone(), earlier, last, if self.grows(sizes) { "grows" } else { "stopped" }.to_owned()]
        };
        print(&[self.unit, "earlier", "at the end", ""], &sizes.iter().map(line).collect::<Vec<_>>());
        println!();
        let growing = sizes.iter().filter(|(_, sizes)| self.grows(sizes));
        growing.map(|(name, _)| format!("the {} of {name}", self.unit)).collect()
    }

    /// Prints the periods so far. Relations that have always been small only count towards the sum.
    fn print_sizes(&self, sizes: &Sizes, periods: usize, length: Duration) {
        let minutes =
            (1..=periods).map(|period| format!("{:.1}", length.as_secs_f64() * period as f64 / 60.0));
        let head: Vec<_> = [format!("most {} until minute", self.unit)].into_iter().chain(minutes).collect();
        let sums = std::array::from_fn(|period| sizes.values().map(|sizes| sizes[period]).sum());
        let large = sizes.iter().filter(|(_, sizes)| sizes.iter().any(|size| *size > self.tolerance.1));
        let line = |(name, sizes): (&str, &[f64; PERIODS])| {
            [name.to_owned()].into_iter().chain(sizes[..periods].iter().map(f64::to_string)).collect()
        };
        let lines = large.map(|(name, sizes)| (name.as_str(), sizes)).chain([("all", &sums)]).map(line);
        print(&head.iter().map(String::as_str).collect::<Vec<_>>(), &lines.collect::<Vec<_>>());
        println!();
    }
}

#[cfg(test)]
mod tests {
    use super::GAUGES;

    #[test]
    fn a_steady_rise_is_growth_and_a_plateau_is_not() {
        let grows = |sizes: &[f64; 10]| GAUGES[0].grows(sizes);
        assert!(grows(&std::array::from_fn(|period| 1000.0 * (period + 1) as f64)));
        assert!(!grows(&[300.0, 900.0, 1000.0, 980.0, 1000.0, 400.0, 1010.0, 1040.0, 990.0, 1050.0]));
    }
}
