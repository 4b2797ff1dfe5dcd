//! What the kernel reports about a process.

use std::fmt::Display;

use rustix::param::{clock_ticks_per_second, page_size};

pub(crate) struct ProcessStat {
    /// Stopped by a signal. A process that a debugger holds does not count.
    pub(crate) is_stopped: bool,
    pub(crate) cpu_seconds: f64,
    pub(crate) resident_bytes: u64,
}

impl ProcessStat {
    /// Reads the process with this id, or `self`. `None` if it has ended.
    pub(crate) fn read(process: impl Display) -> Option<Self> {
        let stat = std::fs::read(format!("/proc/{process}/stat")).ok()?;
        let stat = String::from_utf8_lossy(&stat);
        // The command name ends at the last parenthesis. The next field is number 3 in proc(5).
        let fields: Vec<&str> = stat.rsplit_once(')')?.1.split_whitespace().collect();
        let field = |number: usize| fields.get(number - 3)?.parse::<u64>().ok();
        Some(ProcessStat {
            is_stopped: fields.first() == Some(&"T"),
            cpu_seconds: (field(14)? + field(15)?) as f64 / clock_ticks_per_second().max(1) as f64,
            resident_bytes: field(24)?.saturating_mul(page_size() as u64),
        })
    }
}
