//! Freezes a server, as a paused virtual machine or a stuck disk does.

use std::fs;

use rustix::process::{Pid, kill_process};

use crate::{Process, Signal};

/// Each child leads a session of its own, so a signal to the group would miss them.
pub(super) fn signal_all(server: &Process, signal: Signal) {
    if server.exit_status().is_some() {
        return;
    }
    // A stopped parent starts no further child, and reaps none, so their ids stay theirs.
    server.signal(Signal::STOP);
    let processes = fs::read_dir("/proc").into_iter().flatten().flatten();
    let ids = processes.filter_map(|process| process.file_name().to_str()?.parse().ok());
    for child in ids.filter(|id| parent_of(*id) == Some(server.id())).filter_map(Pid::from_raw) {
        let _ = kill_process(child, signal);
    }
    server.signal(signal);
}

fn parent_of(id: i32) -> Option<u32> {
    let stat = fs::read_to_string(format!("/proc/{id}/stat")).ok()?;
    stat.rsplit_once(')')?.1.split_whitespace().nth(1)?.parse().ok()
}
