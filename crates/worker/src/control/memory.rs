//! The commands `memsample`, `memdump` and `objgraph` of remote control (`celery/utils/debug.py`).

use std::collections::VecDeque;
use std::fs;
use std::sync::{Arc, Mutex};

use celeriac_broker::lock::lock;
use celeriac_protocol::Value;

use super::arguments::Arguments;
use super::error::{Answer, invalid};
use crate::base::main_pid;
use crate::shared::Consumer;

const MAX_SAMPLES: usize = 1000;
const SHOWN_SAMPLES: usize = 10;

/// The samples so far, oldest first.
#[derive(Default)]
pub(super) struct MemorySamples(Mutex<VecDeque<String>>);

pub(super) fn memsample(samples: &MemorySamples) -> Answer {
    let Some(rss) = resident() else { return Ok(Value::Null) };
    let mut samples = lock(&samples.0);
    if samples.len() >= MAX_SAMPLES {
        samples.pop_front();
    }
    samples.push_back(rss.clone());
    Ok(rss.into())
}

/// Shows evenly spaced samples, and deletes all.
pub(super) fn memdump(samples: &MemorySamples) -> Answer {
    let samples = std::mem::take(&mut *lock(&samples.0));
    let mut text = String::new();
    if !samples.is_empty() {
        text.push_str("- rss (sample):\n");
        let step = (samples.len() / SHOWN_SAMPLES).max(1);
        for sample in samples.iter().step_by(step).take(SHOWN_SAMPLES) {
            text.push_str(&format!("-    > {sample},\n"));
        }
    }
    text.push_str(&format!("- rss (end): {}.\n", resident().unwrap_or_else(|| "None".to_owned())));
    Ok(text.into())
}

pub(super) fn objgraph(_: &Arc<Consumer>, _: Arguments) -> Answer {
    let text = "objgraph does not apply: this worker has no Python objects; memsample shows its memory";
    Err(invalid(text))
}

/// The folders in `/proc` of the processes that share the work of Celery's main process: this one, and the main
/// process of a Python app.
pub(super) fn processes() -> impl Iterator<Item = String> {
    let main = Some(main_pid::get()).filter(|pid| *pid != std::process::id());
    ["/proc/self".to_owned()].into_iter().chain(main.map(|pid| format!("/proc/{pid}")))
}

/// The resident memory of these [`processes`] as text, from the second field of `statm`, which counts pages.
fn resident() -> Option<String> {
    let pages = |folder| fs::read_to_string(format!("{folder}/statm")).ok()?.split(' ').nth(1)?.parse().ok();
    let pages = processes().filter_map(pages).reduce(u64::saturating_add)?;
    Some(human(pages.saturating_mul(rustix::param::page_size() as u64)))
}

/// Formats a size as Celery does, with five significant digits: `59.906MB`.
fn human(bytes: u64) -> String {
    const UNITS: [(u64, &str); 4] = [(1 << 40, "TB"), (1 << 30, "GB"), (1 << 20, "MB"), (1 << 10, "KB")];
    let Some((size, unit)) = UNITS.iter().find(|(size, _)| bytes >= *size) else {
        return format!("{bytes}b");
    };
    if bytes.is_multiple_of(*size) {
        return format!("{}{unit}", bytes / size);
    }
    let number = bytes as f64 / *size as f64;
    let digits = 4 - number.log10().floor().clamp(0.0, 3.0) as usize;
    let text = format!("{number:.digits$}");
    let text = text.trim_end_matches('0');
    // Python keeps one digit after the point.
    format!("{text}{}{unit}", if text.ends_with('.') { "0" } else { "" })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_written_as_python_writes_them() {
        for (bytes, text) in [
            (0, "0b"),
            (1023, "1023b"),
            (1024, "1KB"),
            (1536, "1.5KB"),
            (62_816_256, "59.906MB"),
            (1 << 30, "1GB"),
            ((1 << 30) - 1, "1024.0MB"),
            (123_456_789_012, "114.98GB"),
        ] {
            assert_eq!(human(bytes), text, "{bytes}");
        }
    }
}
