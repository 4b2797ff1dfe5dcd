//! What the programs of both libraries share: their command line, and the count of tasks.

#[cfg(feature = "mimalloc")]
mod allocations;

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use anyhow::{Context, Result, bail, ensure};
use tokio::sync::Notify;

const USAGE: &str = "fill|drain|count URL COUNT CONCURRENCY AHEAD|defaults results|no-results";

static EXPECTED: AtomicU64 = AtomicU64::new(0);
static RUN: AtomicU64 = AtomicU64::new(0);
static FIRST: OnceLock<Instant> = OnceLock::new();
static LAST: Notify = Notify::const_new();

/// The command line: `fill|drain|count URL COUNT CONCURRENCY AHEAD|defaults results|no-results`.
pub struct Args {
    /// Send the tasks, rather than run them.
    pub fill: bool,
    pub url: String,
    pub count: u64,
    pub concurrency: usize,
    /// How many tasks a tuned worker takes in advance. Without it, the library has its default settings.
    pub ahead: Option<usize>,
    /// Store results. apalis always does.
    pub results: bool,
}

impl Args {
    /// Reads the command line, and makes [`all_run`] wait for its count.
    pub fn parse() -> Result<Self> {
        let args: Vec<String> = std::env::args().skip(1).collect();
        let [what, url, count, concurrency, ahead, results] = args.as_slice() else { bail!(USAGE) };
        ensure!(["fill", "drain", "count"].contains(&what.as_str()), USAGE);
        #[cfg(feature = "mimalloc")]
        if what == "count" {
            allocations::start_counting();
        }
        let count = count.parse().context("COUNT")?;
        EXPECTED.store(count, Ordering::Relaxed);
        Ok(Self {
            fill: what == "fill",
            url: url.clone(),
            count,
            concurrency: concurrency.parse().context("CONCURRENCY")?,
            ahead: (ahead != "defaults").then(|| ahead.parse()).transpose().context("AHEAD")?,
            results: results == "results",
        })
    }
}

/// All that a task does.
pub fn count() {
    FIRST.get_or_init(Instant::now);
    if RUN.fetch_add(1, Ordering::Relaxed) + 1 == EXPECTED.load(Ordering::Relaxed) {
        LAST.notify_one();
    }
}

/// Waits for the last task.
pub async fn all_run() {
    LAST.notified().await;
}

/// Prints the seconds since the first task, the calls that have read or written a file, the bytes written, and the allocations with their
/// bytes, which only `count` counts. Call it when the worker has stopped, and so has acknowledged all.
pub fn report() -> Result<()> {
    let (run, expected) = (RUN.load(Ordering::Relaxed), EXPECTED.load(Ordering::Relaxed));
    ensure!(run == expected, "{run} tasks ran instead of {expected}");
    let seconds = FIRST.get().context("no task ran")?.elapsed().as_secs_f64();
    let io = std::fs::read_to_string("/proc/self/io")?;
    let field =
        |name| io.lines().find_map(|line| line.strip_prefix(name)?.trim().parse::<u64>().ok()).context(name);
    println!("{seconds} {} {}", field("syscr:")? + field("syscw:")?, field("wchar:")?);
    #[cfg(feature = "mimalloc")]
    println!("{}", allocations::counted().map(|count| count.to_string()).join(" "));
    Ok(())
}
