//! A worker that has nothing to do.

use std::time::{Duration, Instant};

use celeriac_broker::Prefetch;
use celeriac_testkit::TempDir;

use crate::support::*;

/// How often the database threads of this process have gone to sleep.
fn sleeps() -> u64 {
    let (mut total, mut threads) = (0, 0);
    for task in std::fs::read_dir("/proc/self/task").unwrap().flatten() {
        let read = |name: &str| std::fs::read_to_string(task.path().join(name)).unwrap_or_default();
        if read("comm").starts_with("celeriac-sqlite") {
            let status = read("status");
            let count = status.lines().find_map(|line| line.strip_prefix("voluntary_ctxt_switches:"));
            total += count.unwrap().trim().parse::<u64>().unwrap();
            threads += 1;
        }
    }
    assert_eq!(threads, 4, "each connection has a thread of this name");
    total
}

/// Four connections that wait for messages wake only for their sweeps. This runs in a process of its own,
/// where nothing else happens.
#[tokio::test]
async fn idle_consumers_sleep() {
    if let Some(file) = in_role("idler") {
        let mut open = Vec::new();
        for _ in 0..4 {
            let connection = connect(&file).await;
            declare(&connection, "q").await;
            open.push((consume(&connection, Prefetch::Session(4), "q").await, connection));
        }
        // Their start wakes the threads a few times, which may reach into the first periods.
        let mut periods = Vec::new();
        while periods.len() < 10 {
            let (before, start) = (sleeps(), Instant::now());
            tokio::time::sleep(Duration::from_secs(3)).await;
            let (woken, seconds) = (sleeps() - before, start.elapsed().as_secs() + 1);
            if woken <= 4 * 3 * seconds {
                return;
            }
            periods.push((woken, seconds));
        }
        panic!("wake-ups and seconds: {periods:?}");
    }
    let folder = TempDir::new();
    let file = folder.path().join("jobs.db");
    assert!(role("long::idle::idle_consumers_sleep", "idler", &file).status().unwrap().success());
    assert!(file.exists(), "the other process has run no test");
}
