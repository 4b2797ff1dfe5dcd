//! What processes have used, from `/proc`.

use std::fs;

/// Linux counts in hundredths of a second for programs, whatever its own tick.
const TICKS_PER_SECOND: f64 = 100.0;

/// CPU seconds, user and system, of a process with all its threads and of its living descendants.
pub fn seconds(pid: u32) -> f64 {
    tree(pid).iter().map(|stat| stat.ticks).sum::<f64>() / TICKS_PER_SECOND
}

/// The same with the descendants that have ended.
pub fn seconds_with_ended(pid: u32) -> f64 {
    tree(pid).iter().map(|stat| stat.ticks + stat.ticks_of_ended_children).sum::<f64>() / TICKS_PER_SECOND
}

/// CPU seconds, user and system, of a process alone; none of one that has ended.
pub fn own(pid: u32) -> f64 {
    let text = fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    parse(pid, &text).map_or(0.0, |stat| stat.ticks / TICKS_PER_SECOND)
}

/// CPU seconds, user and system, of all children that this process has waited for, with their own children.
pub fn of_ended_children() -> f64 {
    let text = fs::read_to_string("/proc/self/stat").unwrap_or_default();
    parse(0, &text).map_or(0.0, |stat| stat.ticks_of_ended_children / TICKS_PER_SECOND)
}

/// The process of a worker that holds its messages: the messenger of a Python app, else the worker itself.
pub fn messaging(worker: u32) -> u32 {
    let is_messenger =
        |pid: &u32| fs::read_to_string(format!("/proc/{pid}/comm")).is_ok_and(|name| name == "celeriac\n");
    tree(worker).iter().map(|stat| stat.pid).find(is_messenger).unwrap_or(worker)
}

/// Resident memory of the [`messaging`] process of a worker, in MiB.
pub fn resident(pid: u32) -> Option<f64> {
    mebibytes(messaging(pid), "status", "VmRSS:")
}

/// Resident memory of this very process, in MiB. It needs no search through all processes.
pub fn resident_alone(pid: u32) -> Option<f64> {
    mebibytes(pid, "status", "VmRSS:")
}

/// The MiB that the machine can still give out.
pub fn available_memory() -> Option<f64> {
    mebibytes_in("/proc/meminfo", "MemAvailable:")
}

/// The most that the [`messaging`] process has ever had.
pub fn resident_at_most(pid: u32) -> Option<f64> {
    mebibytes(messaging(pid), "status", "VmHWM:")
}

/// Resident memory of a process, with only its share of pages that several processes have.
pub fn proportional(pid: u32) -> Option<f64> {
    mebibytes(pid, "smaps_rollup", "Pss:")
}

/// The same of a process and its living descendants together.
pub fn proportional_together(pid: u32) -> f64 {
    tree(pid).iter().filter_map(|stat| proportional(stat.pid)).sum()
}

/// The ids of a process and its living descendants.
pub fn family(pid: u32) -> Vec<u32> {
    tree(pid).iter().map(|stat| stat.pid).collect()
}

/// The threads of a process and its living descendants.
pub fn threads(pid: u32) -> usize {
    tree(pid).iter().flat_map(|stat| fs::read_dir(format!("/proc/{}/task", stat.pid))).flatten().count()
}

/// The id of each thread of a process, with its CPU seconds and how often it has gone to sleep. Ticks would be too coarse
/// for an idle process.
pub fn of_threads(pid: u32) -> impl Iterator<Item = (u32, [f64; 2])> {
    fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten().filter_map(|thread| {
        let read = |file| fs::read_to_string(thread.path().join(file)).ok();
        let nanoseconds: f64 = read("schedstat")?.split(' ').next()?.parse().ok()?;
        let status = read("status")?;
        let sleeps = status.lines().rev().find_map(|line| line.strip_prefix("voluntary_ctxt_switches:"))?;
        Some((thread.file_name().to_str()?.parse().ok()?, [nanoseconds / 1e9, sleeps.trim().parse().ok()?]))
    })
}

fn tree(pid: u32) -> Vec<Stat> {
    let mut others: Vec<Stat> =
        fs::read_dir("/proc").into_iter().flatten().flatten().filter_map(stat).collect();
    let mut tree: Vec<Stat> = others.extract_if(.., |stat| stat.pid == pid).collect();
    let mut next = 0;
    while let Some(parent) = tree.get(next).map(|stat| stat.pid) {
        tree.extend(others.extract_if(.., |stat| stat.parent == parent));
        next += 1;
    }
    tree
}

fn mebibytes(pid: u32, file: &str, name: &str) -> Option<f64> {
    mebibytes_in(&format!("/proc/{pid}/{file}"), name)
}

fn mebibytes_in(path: &str, name: &str) -> Option<f64> {
    let text = fs::read_to_string(path).ok()?;
    let line = text.lines().find_map(|line| line.strip_prefix(name))?;
    Some(line.trim().strip_suffix(" kB")?.parse::<f64>().ok()? / 1024.0)
}

struct Stat {
    pid: u32,
    parent: u32,
    ticks: f64,
    ticks_of_ended_children: f64,
}

fn stat(entry: fs::DirEntry) -> Option<Stat> {
    let pid = entry.file_name().to_str()?.parse().ok()?;
    parse(pid, &fs::read_to_string(entry.path().join("stat")).ok()?)
}

fn parse(pid: u32, text: &str) -> Option<Stat> {
    // The name, in parentheses, may hold anything.
    let fields: Vec<&str> = text.rsplit(')').next()?.split_whitespace().collect();
    let ticks = |at: usize| fields.get(at)?.parse::<f64>().ok();
    Some(Stat {
        pid,
        parent: fields.get(1)?.parse().ok()?,
        ticks: ticks(11)? + ticks(12)?,
        ticks_of_ended_children: ticks(13)? + ticks(14)?,
    })
}
