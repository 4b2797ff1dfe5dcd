//! One kind of fault that happens to one worker again and again.

use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};

use super::fault::Fault;
use super::site::Site;
use crate::broker::Broker;
use crate::runs::{Runs, Tally};

/// When no task has run for so long, none comes any more.
const QUIET: Duration = Duration::from_secs(45);
/// More tasks than a worker with two processes has at hand: when so many have run, it has taken new ones.
const AHEAD: usize = 150;
/// How long a cloud broker hides a message whose delivery was lost: the lease in `app.py`, and a margin.
const LEASE: Duration = Duration::from_secs(12);
/// Time between two looks at what has run.
const LOOK: Duration = Duration::from_millis(20);

/// What happens.
pub struct Round {
    pub fault: Fault,
    pub tasks: usize,
    pub times: u32,
    pub seed: u64,
    /// How soon the worker is to run new tasks after a fault.
    pub limit: Duration,
    pub delay: Duration,
}

/// What a round has shown.
pub struct Outcome {
    /// Of tasks that are acknowledged early, and late.
    pub tallies: [Tally; 2],
    /// The missing results of early tasks that have returned, of late tasks, of chains and of chords.
    pub missing: [usize; 4],
    /// How long after each fault the worker ran what it had taken since.
    pub again: Vec<Duration>,
    /// The worker's memory in MiB, after each fault.
    pub memory: Vec<f64>,
    spares_processes: bool,
    limit: Duration,
}

impl Outcome {
    /// Whether it is as it must be. With the process that runs it, an early task may be lost, and a late one may run twice.
    pub fn is_good(&self) -> bool {
        let [early, late] = self.tallies;
        let spared = !self.spares_processes || early.lost + late.repeated == 0;
        // Each of the two processes may be about to store a result when it is killed.
        let [early_results, others @ ..] = self.missing;
        let killed = if self.spares_processes { 0 } else { 2 * self.again.len() };
        let is_stored = early_results <= killed && others == [0; 3];
        spared
            && is_stored
            && late.lost == 0
            && early.repeated == 0
            && self.again.iter().all(|again| *again <= self.limit)
    }
}

impl Round {
    /// Plays it on a broker that has no tasks.
    ///
    /// # Errors
    /// When the worker does not start, or leaves tasks.
    pub fn play(&self, broker: &Broker, python: &Path) -> Result<Outcome> {
        let share = self.tasks / (self.times as usize + 1);
        let mut site = Site::start(broker, python.to_owned(), self.tasks, share, self.delay)?;
        let (mut dice, mut again, mut memory) = (Dice(self.seed), Vec::new(), Vec::new());
        for number in 0..self.times {
            let more = dice.below(share.saturating_sub(AHEAD).max(1));
            let begun = site.runs.count();
            site.refill()?;
            wait(&site.runs, |count| count >= (begun + more).min(site.expected));
            self.fault.inject(&mut site, number)?;
            let (over, before) = (Instant::now(), site.runs.count());
            // A worker that goes on during the fault may have run them all.
            wait(&site.runs, |count| count >= (before + AHEAD).min(site.expected));
            again.push(over.elapsed());
            memory.push(site.memory());
        }
        let is_done = || site.runs.tally(&site.owed).iter().all(|tally| tally.lost == 0);
        wait(&site.runs, |_| is_done());
        let end = Instant::now() + QUIET;
        while site.missing_results()?[1..] != [0; 3] && Instant::now() < end {
            thread::sleep(LOOK);
        }
        // What is still in the queue may run once more.
        wait(&site.runs, |_| is_done() && broker.tasks() == 0);
        let lease = if matches!(broker, Broker::Cloud(_)) { LEASE } else { Duration::ZERO };
        // A task whose acknowledgement was lost runs again when its lease ends.
        thread::sleep(lease);
        let (tallies, left) = (site.runs.tally(&site.owed), broker.tasks());
        ensure!(left == 0, "{left} tasks are left in the queue:\n{}", site.log());
        let outcome = Outcome {
            tallies,
            missing: site.missing_results()?,
            again,
            memory,
            spares_processes: self.fault.spares_processes(),
            // The request of a dead client may go on leasing messages for up to two more leases.
            limit: self.limit + 3 * lease,
        };
        if !outcome.is_good() {
            eprintln!("{}", site.log());
        }
        Ok(outcome)
    }
}

/// Waits until this is true of the number of runs, or no task has run for a while.
pub fn wait(runs: &Runs, is_enough: impl Fn(usize) -> bool) {
    let (mut count, mut since) = (runs.count(), Instant::now());
    while !is_enough(count) && since.elapsed() <= QUIET {
        thread::sleep(LOOK);
        let now = runs.count();
        if now != count {
            (count, since) = (now, Instant::now());
        }
    }
}

/// Random numbers that a seed gives again.
struct Dice(u64);

impl Dice {
    fn below(&mut self, bound: usize) -> usize {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        usize::try_from(self.0 >> 33).unwrap_or_default() % bound
    }
}
