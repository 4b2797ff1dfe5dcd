//! The memory of all processes of a worker, with each shared page counted once.

use std::fs;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};

/// How long a measurement is reused. It is costly, because the kernel walks through all pages of each process.
const REUSED: Duration = Duration::from_secs(10);
/// How long a caller waits for the lock, and then for the measurement. `inspect stats` waits only a second in all.
const TIMEOUT: Duration = Duration::from_millis(250);
const MAX_PROCESSES: usize = 2000;

/// When the memory was measured, and the bytes if that was possible.
type Measurement = (Instant, Option<u64>);

#[derive(Default)]
pub(super) struct Memory(Arc<Mutex<Option<Measurement>>>);

impl Memory {
    /// The bytes of the process `main` and its descendants. If the measurement takes too long, this returns the earlier
    /// figure, and the measurement continues for the next call.
    pub(super) async fn of(&self, main: u32) -> Option<u64> {
        let mut last = timeout(TIMEOUT, self.0.clone().lock_owned()).await.ok()?;
        let earlier = last.and_then(|(_, bytes)| bytes);
        if last.is_some_and(|(time, _)| time.elapsed() < REUSED) {
            return earlier;
        }
        let measuring = tokio::task::spawn_blocking(move || {
            let bytes = measure(main);
            last.insert((Instant::now(), bytes)).1
        });
        timeout(TIMEOUT, measuring).await.map_or(earlier, |bytes| bytes.ok().flatten())
    }
}

/// `None` if the system does not list children, or has no proportional sizes.
fn measure(main: u32) -> Option<u64> {
    fs::metadata(format!("/proc/{main}/task/{main}/children")).ok()?;
    let (mut total, mut waiting) = (proportional_size(main)?, children(main));
    for _ in 0..MAX_PROCESSES {
        let Some(pid) = waiting.pop() else { return Some(total) };
        total += proportional_size(pid).unwrap_or(0); // it may have ended
        waiting.extend(children(pid));
    }
    None
}

fn proportional_size(pid: u32) -> Option<u64> {
    let sizes = fs::read_to_string(format!("/proc/{pid}/smaps_rollup")).ok()?;
    let kibibytes = sizes.lines().find_map(|line| line.strip_prefix("Pss:"))?.split_whitespace().next()?;
    kibibytes.parse::<u64>().ok()?.checked_mul(1024)
}

fn children(pid: u32) -> Vec<u32> {
    let threads = fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
    let lists = threads.filter_map(|thread| fs::read_to_string(thread.path().join("children")).ok());
    lists
        .flat_map(|list| list.split_whitespace().filter_map(|pid| pid.parse().ok()).collect::<Vec<_>>())
        .collect()
}
