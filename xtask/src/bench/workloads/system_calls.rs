//! Counts the system calls of a worker with strace.

use std::path::Path;
use std::process::Command;

use anyhow::{Result, ensure};

/// The tasks that count. `benches/workloads/calls.py` counts the same ones.
const FIRST: usize = 100;
pub const LAST: usize = 300;

/// The same command under strace, which writes a line for each call to `log`.
pub fn traced(worker: &Command, log: &Path) -> Command {
    let mut strace = Command::new("strace");
    strace.args(["--follow-forks", "--output"]).arg(log).arg(worker.get_program()).args(worker.get_args());
    strace.envs(worker.get_envs().filter_map(|(name, value)| Some((name, value?))));
    strace.current_dir(worker.get_current_dir().unwrap_or(Path::new(".")));
    strace
}

/// The calls for a task: of the one thread that runs tasks, and of all others. Each task opens the file `tally`.
pub fn for_a_task(log: &str, tally: &str) -> Result<[f64; 2]> {
    // A line is a thread's id, and then a call, the rest of an interrupted one, a signal or an exit.
    let lines = log.lines().filter_map(|line| line.split_once(' '));
    let calls: Vec<_> =
        lines.filter(|(_, text)| text.trim_start().starts_with(char::is_alphabetic)).collect();
    let starts: Vec<_> =
        (0..calls.len()).filter(|at| calls[*at].1.contains(&format!("\"{tally}\""))).collect();
    ensure!(starts.len() >= LAST, "strace has seen only {} tasks", starts.len());
    let counted = &calls[starts[FIRST - 1]..starts[LAST - 1]];
    let own = counted.iter().filter(|(thread, _)| *thread == counted[0].0).count();
    Ok([own, counted.len() - own].map(|count| count as f64 / (LAST - FIRST) as f64))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_interrupted_call_counts_once_and_a_signal_not_at_all() {
        let task = "7     openat(AT_FDCWD, \"/tally\", O_WRONLY) = 3
7     poll([{fd=5}], 1, -1 <unfinished ...>
12345 sendto(4, \"text\", 4) = 4
7     <... poll resumed>) = 1
7     --- SIGURG {si_signo=SIGURG} ---
";
        assert_eq!(for_a_task(&task.repeat(LAST), "/tally").unwrap(), [2.0, 1.0]);
        assert!(for_a_task(task, "/tally").is_err());
    }
}
