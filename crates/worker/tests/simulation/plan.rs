//! Draws a deployment from a seed.

use std::fmt;

/// Milliseconds.
pub type Time = u64;
pub const SECOND: Time = 1_000;
/// `celeriac_lost_after`.
pub const LOST_AFTER: Time = 15 * SECOND;

pub struct Plan {
    pub is_adaptive: bool,
    pub is_one_machine: bool,
    /// One way.
    pub latency: Time,
    /// Those of each worker.
    pub slots: Vec<usize>,
    pub calls: Vec<Call>,
    pub faults: Vec<(Time, Fault)>,
}

#[derive(Debug, Clone, Copy)]
pub struct Call {
    pub sent: Time,
    pub countdown: Time,
    pub length: Time,
    pub is_late: bool,
    /// Whether its task has a `concurrency_limit` of 1.
    pub is_limited: bool,
    pub outcome: Outcome,
    /// The step of its chain that sends it.
    pub after: Option<usize>,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Outcome {
    Succeeds,
    Fails,
    RetriesOnce,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Fault {
    Worker(usize, Hit),
    BrokerStalls(Time),
    BrokerRestarts(Time),
    /// It restarts without its data.
    BrokerForgets,
    LimitsAreAway,
    StoreIsAway(Time),
    /// Remote control revokes this call.
    Revoke(usize),
}

impl Fault {
    pub fn length(self) -> Time {
        match self {
            Fault::Worker(_, Hit::Stall(length))
            | Fault::BrokerStalls(length)
            | Fault::BrokerRestarts(length)
            | Fault::StoreIsAway(length) => length,
            Fault::LimitsAreAway => 3 * SECOND,
            Fault::Worker(..) | Fault::BrokerForgets | Fault::Revoke(_) => 0,
        }
    }
}

/// What happens to one process. After a kill or a warm shutdown, another takes its place.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Hit {
    Cut,
    Stall(Time),
    Kill,
    Shutdown,
}

struct Dice(u64);

impl Dice {
    fn below(&mut self, limit: u64) -> u64 {
        self.0 += 1;
        xxhash_rust::xxh3::xxh3_64(&self.0.to_le_bytes()) % limit
    }

    fn pick<T: Copy>(&mut self, all: &[T]) -> T {
        all[self.below(all.len() as u64) as usize]
    }

    fn one_in(&mut self, count: u64) -> bool {
        self.below(count) == 0
    }
}

impl Plan {
    pub fn draw(seed: u64) -> Self {
        let mut dice = Dice(seed << 32);
        let mut plan = Plan {
            is_adaptive: dice.one_in(3),
            is_one_machine: dice.one_in(2),
            latency: dice.pick(&[1, 1, 5, 20]),
            slots: (0..dice.pick(&[1, 2, 2, 3])).map(|_| dice.pick(&[1, 2, 4])).collect(),
            calls: Vec::new(),
            faults: Vec::new(),
        };
        // SQLite makes these seeds slower.
        let has_limits = seed.is_multiple_of(8);
        for burst in 0..2 + dice.below(2) {
            plan.add_burst(&mut dice, has_limits && burst != 1);
        }
        if seed % 16 == 4 {
            // The judge spares its own tasks, so a false verdict needs a long early task on another worker.
            let (length, outcome) = (LOST_AFTER + 8 * SECOND, Outcome::Succeeds);
            plan.calls.extend([Call { length, outcome, is_late: false, ..plan.calls[0] }; 2]);
        }
        if seed.is_multiple_of(3) {
            plan.add_chains(&mut dice);
        }
        for _ in 0..dice.pick(&[0, 1, 1, 1, 1, 2, 2, 3]) {
            plan.add_fault(&mut dice);
        }
        let call = dice.below(plan.calls.len() as u64) as usize;
        let at = plan.calls[call].sent + dice.below(plan.calls[call].countdown + SECOND);
        match seed % 5 {
            1 => plan.faults.push((at, Fault::Revoke(call))),
            2 => plan.faults.push((at, Fault::StoreIsAway(dice.pick(&[SECOND, 8 * SECOND])))),
            _ => {}
        }
        plan
    }

    pub fn has_revokes(&self) -> bool {
        self.faults.iter().any(|(_, fault)| matches!(fault, Fault::Revoke(_)))
    }

    /// The steps that follow a call.
    pub fn rest_of_chain(&self, first: usize) -> impl Iterator<Item = usize> {
        let next = |call: &usize| self.calls.iter().position(|other| other.after == Some(*call));
        std::iter::successors(next(&first), next)
    }

    pub fn has_limits(&self) -> bool {
        self.calls.iter().any(|call| call.is_limited)
    }

    fn add_burst(&mut self, dice: &mut Dice, is_limited: bool) {
        use Outcome::{Fails, RetriesOnce, Succeeds};

        let (length, most) = dice.pick(&[(2, 10), (200, 6), (4 * SECOND, 3), (4 * SECOND, 3)]);
        let sent = 500 + dice.below(2 * SECOND);
        let countdown = dice.pick(&[0, 0, 0, 2 * SECOND]);
        let is_late = dice.one_in(2);
        for _ in 0..=dice.below(most) {
            // Some outlast the silence after which their worker would count as dead.
            let length = if !is_limited && dice.one_in(80) {
                LOST_AFTER + 5 * SECOND
            } else {
                length / 2 + dice.below(length)
            };
            let outcome = dice.pick(&[Succeeds, Succeeds, Succeeds, Succeeds, Fails, RetriesOnce]);
            self.calls.push(Call { sent, countdown, length, is_late, is_limited, outcome, after: None });
        }
    }

    fn add_chains(&mut self, dice: &mut Dice) {
        for _ in 0..=dice.below(2) {
            let (sent, is_late) = (500 + dice.below(2 * SECOND), dice.one_in(2));
            for step in 0..3 {
                let (length, after) =
                    (dice.pick(&[2, 200, 2 * SECOND]), (step > 0).then(|| self.calls.len() - 1));
                let outcome = Outcome::Succeeds;
                self.calls.push(Call {
                    sent,
                    countdown: 0,
                    length,
                    is_late,
                    is_limited: false,
                    outcome,
                    after,
                });
            }
        }
    }

    /// It aims at a call, because a fault at any time would seldom meet a short one.
    fn add_fault(&mut self, dice: &mut Dice) {
        let call = dice.pick(&self.calls);
        let at = call.sent
            + dice.below(call.countdown + call.length + 8 * self.latency)
            + dice.pick(&[0, 0, 2 * SECOND]);
        let worker = dice.below(self.slots.len() as u64) as usize;
        let length = dice.pick(&[SECOND, 3 * SECOND, 8 * SECOND, 8 * SECOND, LOST_AFTER + 5 * SECOND]);
        let fault = match dice.below(if self.has_limits() { 14 } else { 12 }) {
            0..=2 => Fault::Worker(worker, Hit::Kill),
            3..=5 => Fault::Worker(worker, Hit::Cut),
            6..=7 => Fault::Worker(worker, Hit::Stall(length)),
            8 => Fault::Worker(worker, Hit::Shutdown),
            9 => Fault::BrokerStalls(length),
            10 => Fault::BrokerRestarts(length),
            11 => Fault::BrokerForgets,
            _ => Fault::LimitsAreAway,
        };
        self.faults.push((at, fault));
    }
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Plan { is_adaptive, is_one_machine, latency, slots, calls, faults } = self;
        writeln!(
            f,
            "adaptive: {is_adaptive}, one machine: {is_one_machine}, latency: {latency}, slots: {slots:?}"
        )?;
        for (number, call) in calls.iter().enumerate() {
            writeln!(f, "{number}: {call:?}")?;
        }
        write!(f, "{faults:?}")
    }
}
