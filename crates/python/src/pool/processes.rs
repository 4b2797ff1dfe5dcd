//! The processes of the children: their handles, what they report to run, and how they end. A *job* is a request as a
//! child gets it, and a *token* is its number.

use std::collections::HashMap;
use std::sync::Arc;

use celeriac_protocol::{Map, Value};
use tokio::sync::oneshot;

use super::job::{ChildId, Token};
use crate::host::{Child, Running, Signal};

/// All child processes that the main process has forked and that have not ended.
#[derive(Default)]
pub(super) struct Processes {
    by_id: HashMap<ChildId, Process>,
    /// Exit codes by process id, of processes that ended before they were registered here.
    early_exits: HashMap<i32, i32>,
    sent_to_ended: u64,
}

pub(super) struct Process {
    pub child: Arc<Child>,
    /// An interrupt ends it together with what it runs, so its exit is expected.
    pub is_interrupted: bool,
    /// The permits of interrupted jobs. Their code may still run, so each is released only when the child answers or
    /// ends.
    pub permits: HashMap<Token, Arc<dyn Send + Sync>>,
    exit: Option<oneshot::Sender<i32>>,
    /// How many jobs were sent to it.
    sent: u64,
    /// The most jobs that have run in it at once.
    most_running: usize,
    /// The jobs that it has reported to run, and since when. Pools with one job at a time use the page instead.
    reported: HashMap<Token, u64>,
}

impl Processes {
    /// Registers a process. Its exit code comes by the receiver, even if it has ended already.
    pub(super) fn insert(&mut self, id: ChildId, child: Arc<Child>) -> oneshot::Receiver<i32> {
        let (exit, exited) = oneshot::channel();
        let exit = match self.early_exits.remove(&child.pid()) {
            Some(status) => {
                let _ = exit.send(status); // the receiver is there
                None
            }
            None => Some(exit),
        };
        let process = Process {
            child,
            is_interrupted: false,
            permits: HashMap::new(),
            exit,
            sent: 0,
            most_running: 0,
            reported: HashMap::new(),
        };
        self.by_id.insert(id, process);
        exited
    }

    pub(super) fn remove(&mut self, id: ChildId) -> Option<Process> {
        let process = self.by_id.remove(&id)?;
        self.sent_to_ended += process.sent;
        Some(process)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.by_id.is_empty()
    }

    pub(super) fn get(&self, id: ChildId) -> Option<&Arc<Child>> {
        self.by_id.get(&id).map(|process| &process.child)
    }

    pub(super) fn get_mut(&mut self, id: ChildId) -> Option<&mut Process> {
        self.by_id.get_mut(&id)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (ChildId, &Arc<Child>)> {
        self.by_id.iter().map(|(id, process)| (*id, &process.child))
    }

    pub(super) fn ids(&self) -> Vec<ChildId> {
        self.by_id.keys().copied().collect()
    }

    pub(super) fn running(&self, id: ChildId) -> Vec<Running> {
        self.by_id.get(&id).map(Process::running).unwrap_or_default()
    }

    /// One job that a process runs, without listing all of them.
    pub(super) fn running_job(&self, id: ChildId, token: Token) -> Option<Running> {
        let process = self.by_id.get(&id)?;
        let reported = process.reported.get(&token).map(|since| Running { token, since: *since });
        reported.or_else(|| process.child.running().ok().flatten().filter(|running| running.token == token))
    }

    pub(super) fn sent(&mut self, id: ChildId, count: usize) {
        if let Some(process) = self.by_id.get_mut(&id) {
            process.sent += count as u64;
        }
    }

    /// A process reports that it runs a job.
    pub(super) fn began(&mut self, id: ChildId, token: Token, since: u64) {
        if let Some(process) = self.by_id.get_mut(&id) {
            process.reported.insert(token, since);
            process.most_running = process.most_running.max(process.reported.len());
        }
    }

    pub(super) fn answered(&mut self, id: ChildId, token: Token) {
        if let Some(process) = self.by_id.get_mut(&id) {
            process.reported.remove(&token);
            process.permits.remove(&token);
        }
    }

    /// The main process reports that a process has ended.
    pub(super) fn exited(&mut self, pid: i32, status: i32) {
        let process = self.by_id.values_mut().find(|process| process.child.pid() == pid);
        match process.and_then(|process| process.exit.take()) {
            Some(exit) => {
                let _ = exit.send(status); // nobody waits for a process that was given up
            }
            None => {
                self.early_exits.insert(pid, status);
            }
        }
    }

    /// The main process has ended, and the kernel has killed all processes with it.
    pub(super) fn all_exited(&mut self) {
        for process in self.by_id.values_mut() {
            let _ = process.exit.take().map(|exit| exit.send(-Signal::KILL.as_raw()));
        }
        self.early_exits.clear();
    }

    /// Kills a child with its process group, if it leads one. The main process is spared.
    pub(super) fn kill(&self, id: ChildId) {
        if let Some(child) = self.get(id).filter(|child| !child.is_main_process())
            && !child.signal_group(Signal::KILL, /* token of no job */ 0)
        {
            let _ = child.kill(); // it may have ended by itself
        }
    }

    pub(super) fn kill_all(&self) {
        self.by_id.keys().for_each(|id| self.kill(*id));
    }

    /// The process ids, for `inspect stats`.
    pub(super) fn pids(&self) -> Vec<u32> {
        self.by_id.values().map(|process| u32::try_from(process.child.pid()).unwrap_or_default()).collect()
    }

    /// The number of threads of the pool `threads`, for `inspect stats`: the most jobs that have run at once.
    pub(super) fn threads(&self) -> usize {
        self.by_id.values().map(|process| process.most_running).sum()
    }

    /// How many jobs were sent to each process, as `inspect stats` shows it (`celery/concurrency/asynpool.py`,
    /// `human_write_stats`). Shares are of all jobs since the start.
    pub(super) fn write_stats(&self) -> Map {
        let raw: Vec<u64> = self.by_id.values().map(|process| process.sent).collect();
        let total = self.sent_to_ended + raw.iter().sum::<u64>();
        let share = |sent: u64| format!("{:.2}", sent as f64 / total.max(1) as f64);
        let average = format!("{:.2}", if total > 0 { 1.0 / raw.len().max(1) as f64 } else { 0.0 });
        let active = self.by_id.values().filter(|process| !process.running().is_empty()).count();
        let queues =
            Map::from_iter([("total", Value::from(raw.len() as u64)), ("active", (active as u64).into())]);
        Map::from_iter([
            ("total", Value::from(total)),
            ("avg", average.into()),
            ("all", raw.iter().map(|sent| share(*sent)).collect::<Vec<_>>().join(", ").into()),
            ("raw", raw.iter().map(u64::to_string).collect::<Vec<_>>().join(", ").into()),
            ("strategy", "idle first".into()),
            ("inqueues", queues.into()),
        ])
    }
}

impl Process {
    fn running(&self) -> Vec<Running> {
        let on_page = self.child.running().ok().flatten();
        let reported = self.reported.iter().map(|(token, since)| Running { token: *token, since: *since });
        on_page.into_iter().chain(reported).collect()
    }
}
