//! `inspect stacks`: the time, CPU and memory of each running task. In a Python app, a command of the same name adds
//! the stack traces to this answer.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use celeriac_protocol::{Map, Value};
use tokio::time::{Instant, sleep};

use super::arguments::{Arguments, maybe_list};
use super::error::Answer;
use crate::base::wall::now;
use crate::health::ProcessStat;
use crate::request::Stage;
use crate::shared::Consumer;

/// The time over which the use of the CPU is measured. The kernel counts in steps of 10 ms.
const SAMPLE: Duration = Duration::from_millis(200);
/// The most tasks in an answer: those that have run the longest.
const MAX_TASKS: usize = 1000;

pub(super) async fn stacks(consumer: Arc<Consumer>, mut arguments: Arguments) -> Answer {
    let ids: Vec<_> =
        maybe_list(arguments.take("ids")).iter().filter_map(Value::as_str).map(str::to_owned).collect();
    let mut running = consumer.requests.at(Stage::Active);
    running.retain(|info| ids.is_empty() || ids.contains(&info.headers.id));
    // Oldest first: positive floats sort like their bits.
    running.sort_by_key(|info| info.progress.started().map(f64::to_bits));
    running.truncate(MAX_TASKS);
    let read = || -> HashMap<_, _> {
        let mut processes = HashMap::new();
        for pid in running.iter().filter_map(|info| info.progress.pid()) {
            processes.entry(pid).or_insert_with(|| ProcessStat::read(pid));
        }
        processes
    };
    let (start, before) = (Instant::now(), read());
    if !running.is_empty() {
        sleep(SAMPLE).await;
    }
    let (seconds, after) = (start.elapsed().as_secs_f64(), read());
    let described = running.iter().filter(|info| info.progress.end().is_none()).map(|info| {
        let pid = info.progress.pid();
        let [before, after] = [&before, &after].map(|processes| processes.get(&pid?)?.as_ref());
        let cpu = before.zip(after).map(|(before, after)| (after.cpu_seconds - before.cpu_seconds) / seconds);
        let fields = Map::from_iter([
            ("name", Value::from(info.headers.name())),
            ("seconds", info.progress.started().map(|at| ((now() - at) * 10.0).round() / 10.0).into()),
            ("pid", pid.into()),
            ("cpu_percent", cpu.map(|share| (share * 100.0).round() as i64).into()),
            ("memory_bytes", after.map(|process| process.resident_bytes).into()),
        ]);
        (info.headers.id.clone(), Value::from(fields))
    });
    Ok(described.collect::<Map>().into())
}
