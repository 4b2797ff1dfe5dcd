//! What has happened in a deployment, as the tasks and the driver have noted it. No worker has a say in it.
//!
//! Times are seconds of the machine's monotonic clock.

use std::collections::{BTreeMap, BTreeSet};
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use rustix::time::{ClockId, clock_gettime};

use super::plan::Fault;

/// The time of something that has not happened.
pub const NEVER: f64 = f64::INFINITY;

#[derive(Debug, Default)]
pub struct History {
    /// By the number of their call, in the order of their starts.
    pub runs: BTreeMap<usize, Vec<Run>>,
    pub starts: usize,
    /// The errors with which the errback of a call was called, and when.
    pub errbacks: BTreeMap<usize, Vec<(String, f64)>>,
    /// When the jobs of each step were sent.
    pub sent: BTreeMap<usize, f64>,
    /// When the client began to send each unique call.
    pub sending: BTreeMap<usize, f64>,
    /// The states in the result store at the end, and the calls that were still with the broker.
    pub states: BTreeMap<usize, String>,
    pub left: BTreeSet<usize>,
    /// The calls of which a run has met their own lock.
    pub locked: BTreeSet<usize>,
    /// The calls that have seen that flag.
    pub redelivered: BTreeSet<usize>,
    /// The length of the queues and the answers to `inspect`, while all slots were held.
    pub census: String,
    /// The first worker's memory in each step, in MiB.
    pub memory: Vec<f64>,
    pub lives: Vec<Life>,
    /// The processes that were killed while their worker lived on, and when.
    pub killed: Vec<(u32, f64)>,
    pub faults: Vec<(Fault, Span)>,
}

/// One start of a task's function.
#[derive(Debug, Clone)]
pub struct Run {
    /// The number of retries before it.
    pub attempt: usize,
    pub life: usize,
    pub pid: u32,
    pub start: f64,
    /// When the function returned.
    pub end: f64,
    /// When it stopped at a checkpoint instead, and the items that it has finished.
    pub paused: f64,
    pub items: Vec<usize>,
}

/// A worker from one start to its end.
#[derive(Debug, Clone)]
pub struct Life {
    pub worker: usize,
    pub ready: f64,
    /// When it got SIGTERM.
    pub stopped: f64,
    pub ended: f64,
    pub is_killed: bool,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Span(pub f64, pub f64);

pub fn now() -> f64 {
    let time = clock_gettime(ClockId::Monotonic);
    time.tv_sec as f64 + time.tv_nsec as f64 / 1e9
}

pub fn sleep(seconds: f64) {
    thread::sleep(Duration::from_secs_f64(seconds));
}

impl History {
    /// Takes a line that `app.py` has written.
    ///
    /// # Errors
    /// When it is none of its notes.
    pub fn note(&mut self, line: &str) -> Result<()> {
        match line.split(' ').collect::<Vec<_>>()[..] {
            [kind, number, attempt, life, pid, at] => {
                let (attempt, life, pid, at) = (attempt.parse()?, life.parse()?, pid.parse()?, at.parse()?);
                let runs = self.runs.entry(number.parse()?).or_default();
                if kind == "start" {
                    runs.push(Run {
                        attempt,
                        life,
                        pid,
                        start: at,
                        end: NEVER,
                        paused: NEVER,
                        items: Vec::new(),
                    });
                    self.starts += 1;
                    return Ok(());
                }
                let is_open =
                    |run: &&mut Run| (run.attempt, run.pid, run.end.min(run.paused)) == (attempt, pid, NEVER);
                let run = runs.iter_mut().find(is_open).context("a note without a start")?;
                match kind {
                    "end" => run.end = at,
                    "pause" => run.paused = at,
                    item => run.items.push(item.trim_start_matches("item-").parse()?),
                }
            }
            ["errback", number, error, at] => {
                self.errbacks.entry(number.parse()?).or_default().push((error.to_owned(), at.parse()?));
            }
            ["sent", step, at] => drop(self.sent.insert(step.parse()?, at.parse()?)),
            ["sending", number, at] => drop(self.sending.insert(number.parse()?, at.parse()?)),
            ["state", number, state, _] => drop(self.states.insert(number.parse()?, state.to_owned())),
            ["locked", number, _] => drop(self.locked.insert(number.parse()?)),
            ["left", number, _] => drop(self.left.insert(number.parse()?)),
            ["redelivered", number, _] => drop(self.redelivered.insert(number.parse()?)),
            ["census", counts, _] => counts.clone_into(&mut self.census),
            _ => bail!("{line:?} is no note"),
        }
        Ok(())
    }

    pub fn runs_of(&self, call: usize) -> &[Run] {
        self.runs.get(&call).map_or(&[], Vec::as_slice)
    }

    /// The runs of one life, each with its call.
    pub fn runs_on(&self, life: usize) -> impl Iterator<Item = (usize, &Run)> {
        let all = self.runs.iter().flat_map(|(call, runs)| runs.iter().map(move |run| (*call, run)));
        all.filter(move |(_, run)| run.life == life)
    }

    pub fn state(&self, call: usize) -> Option<&str> {
        self.states.get(&call).map(String::as_str)
    }

    pub fn errors(&self, call: usize) -> impl Iterator<Item = &str> {
        self.errbacks.get(&call).into_iter().flatten().map(|(error, _)| error.as_str())
    }

    /// When the process of a run was killed.
    pub fn death(&self, run: &Run) -> f64 {
        let life = &self.lives[run.life];
        let own = self.killed.iter().filter(|(pid, at)| *pid == run.pid && *at > run.start - 1.0);
        own.map(|(_, at)| *at).fold(if life.is_killed { life.ended } else { NEVER }, f64::min)
    }

    /// The faults and the lives of the workers, and all that concerns a call, in the order of time.
    pub fn timeline(&self, call: Option<usize>) -> Vec<String> {
        let mut events = Vec::new();
        for (fault, Span(from, to)) in &self.faults {
            events.extend([(*from, fault.to_string()), (*to, format!("{:?} is over", fault.kind))]);
        }
        for (number, life) in self.lives.iter().enumerate() {
            let end = if life.is_killed { "is killed" } else { "exits" };
            let all = [(life.ready, "is ready"), (life.stopped, "gets SIGTERM"), (life.ended, end)];
            events.extend(all.map(|(at, what)| (at, format!("w{}-{number} {what}", life.worker))));
        }
        for Run { attempt, life, pid, start, end, paused, items } in
            call.map_or(&[][..], |call| self.runs_of(call))
        {
            let place = format!("attempt {attempt} on w{}-{life}, process {pid}", self.lives[*life].worker);
            let items =
                items.first().zip(items.last()).map(|(first, last)| format!(", items {first} to {last}"));
            let place = place + &items.unwrap_or_default();
            events.push((*paused, format!("* stops at a checkpoint: {place}")));
            events.extend([(*start, format!("* starts: {place}")), (*end, format!("* returns: {place}"))]);
        }
        let errbacks = call.and_then(|call| self.errbacks.get(&call)).into_iter().flatten();
        events.extend(errbacks.map(|(error, at)| (*at, format!("* its errback gets {error}"))));
        events.extend(self.sent.iter().map(|(step, at)| (*at, format!("step {step} is sent"))));
        events.retain(|(at, _)| *at < NEVER);
        events.sort_by(|one, other| one.0.total_cmp(&other.0));
        let first = events.first().map_or(0.0, |(at, _)| *at);
        let outcome = call.map_or(format!("census: {}", self.census), |call| {
            let [redelivered, left, locked] = [&self.redelivered, &self.left, &self.locked].map(|calls| calls.contains(&call));
            let state = self.state(call);
            format!("state: {state:?}, redelivered: {redelivered}, with the broker: {left}, met its lock: {locked}")
        });
        events.iter().map(|(at, what)| format!("{:8.3}  {what}", at - first)).chain([outcome]).collect()
    }
}

impl Span {
    pub fn seconds(self) -> f64 {
        self.1 - self.0
    }

    pub fn overlaps(self, other: Span) -> bool {
        self.0 <= other.1 && other.0 <= self.1
    }

    /// The parts that none of the others covers.
    pub fn without(self, others: impl IntoIterator<Item = Span>) -> Vec<Span> {
        let mut others: Vec<_> = others.into_iter().filter(|other| self.overlaps(*other)).collect();
        others.sort_by(|one, other| one.0.total_cmp(&other.0));
        let (mut parts, mut from) = (Vec::new(), self.0);
        for other in others {
            parts.push(Span(from, other.0));
            from = from.max(other.1);
        }
        parts.push(Span(from, self.1));
        parts.retain(|part| part.0 < part.1);
        parts
    }
}
