//! Draws the calls of a deployment, and the start at which its faults happen.
//!
//! All slots are held while the calls are sent. So the place where a message waits does not depend on a worker's speed.

use celeriac_testkit::rabbitmq_root;
use serde_json::json;

use crate::chaos::plan::{
    Call, DISTANT, Deployment, EXPIRES, Fault, Handoff, ITEM, Kept, Kind, Step, Store, Target, Worker,
};
use crate::dice::Dice;

/// A countdown that outlasts the holding of the slots, and a short fault.
const BEYOND_FAULT: f64 = 15.0;
/// The calls of the longest backlog.
const FLOOD: usize = 900;
/// The kinds of workflows that meet a refusal. The last is the chord.
const WORKFLOWS: usize = 6;

pub fn add(dice: &mut Dice, deployment: &mut Deployment, faults: Vec<Fault>) {
    let is_cautious = deployment.settings["worker_prefetch_multiplier"] == 1;
    let late = dice.pick(if is_cautious { &[50, 100, 100] } else { &[0, 0, 0, 50, 100] });
    let queues = deployment.workers[0].queues.clone();
    deployment.steps.push(Step { faults, ..Step::default() });
    Generator { dice, deployment, late, queues }.all();
}

struct Generator<'a> {
    dice: &'a mut Dice,
    deployment: &'a mut Deployment,
    /// The percentage of late tasks.
    late: usize,
    /// Those that get calls.
    queues: Vec<usize>,
}

impl Generator<'_> {
    fn all(&mut self) {
        self.holders();
        if self.deployment.has_refusal() {
            return self.workflows();
        }
        if self.deployment.has_census() && self.deployment.limits.is_none() && self.dice.chance(50) {
            // With several queues, chance would decide which of these a worker holds.
            self.queues = vec![0];
            self.waiting_calls();
        }
        let first = self.deployment.calls.len();
        let is_isolated = self.deployment.faults().all(|fault| fault.kind == Kind::Isolate);
        match self.deployment {
            Deployment { policy: Some(_), .. } => {}
            Deployment { pool: "prefork", limits: None, .. } if is_isolated && self.dice.chance(60) => {
                self.flood()
            }
            _ => self.backlog(),
        }
        let backlog = self.deployment.calls.len() - first;
        // A kill harms the tasks that run, and an outage those that start meanwhile.
        let is_kill = self.deployment.faults().any(Fault::ends_a_process);
        if self.dice.chance(if is_kill { 45 } else { 85 }) && self.deployment.fleeting_queue.is_none() {
            let starts = self.dice.count(backlog / 3, backlog / 2);
            // A worker that adapts to its tasks forgets the long holders only after hundreds of short ones.
            self.deployment.steps[0].starts = if backlog == FLOOD { starts + FLOOD / 4 } else { starts };
        }
        if is_kill && self.deployment.steps[0].starts == 0 && self.dice.chance(50) {
            self.second_call();
        }
    }

    fn call(&mut self) -> Call {
        let result = if self.deployment.store == Store::None { Kept::Ignored } else { Kept::Stored };
        let (queue, is_late) = (self.dice.pick(&self.queues), self.dice.chance(self.late));
        Call { queue, is_late, result, seconds: 0.01, ..Call::default() }
    }

    fn repeat(&mut self, count: usize, call: &Call) {
        (0..count).for_each(|_| self.deployment.send(false, [call.clone()]));
    }

    fn holders(&mut self) {
        for Worker { concurrency, queues, .. } in self.deployment.workers.clone() {
            let holder = Call { holds: true, queue: queues[queues.len() - 1], ..self.call() };
            if self.deployment.has_refusal() {
                // A server that is full hands out no further task, so the holders have to send too.
                let first = self.dice.count(0, WORKFLOWS - 2);
                (first..first + concurrency)
                    .for_each(|turn| self.workflow(turn % (WORKFLOWS - 1), holder.clone()));
            } else {
                self.repeat(concurrency, &holder);
            }
        }
        if self.deployment.workers.len() - usize::from(self.deployment.second_app.is_some()) > 1 {
            self.queues.pop();
        }
    }

    /// Each slot gets each kind twice.
    fn workflows(&mut self) {
        for turn in 0..2 * WORKFLOWS * self.deployment.slots() {
            let call = self.call();
            self.workflow(turn % WORKFLOWS, call);
        }
    }

    /// A call whose end sends a message, in one of the ways that Celery has.
    fn workflow(&mut self, kind: usize, first: Call) {
        let next = Call { holds: false, ..first.clone() };
        let calls = match kind {
            0 => vec![first, next],
            1 => vec![Call { retries: 1, ..first }],
            2 => vec![Call { handoff: Handoff::Callback, ..first }, next],
            3 => vec![Call { handoff: Handoff::Errback, ..first }, next],
            4 => vec![Call { handoff: Handoff::Replacement, result: Kept::Ignored, ..first }, next],
            _ => return self.deployment.send(self.deployment.store == Store::Redis, vec![next; 3]),
        };
        self.deployment.send(false, calls);
    }

    /// Calls whose outcome depends on whether they wait in a worker or in their queue.
    fn waiting_calls(&mut self) {
        let (call, count) = (self.call(), self.dice.count(3, 6) * self.deployment.slots());
        let is_classic = self.deployment.broker == "rabbitmq" && !self.deployment.has_quorum_queues;
        if self.deployment.broker == "rabbitmq" && !self.deployment.confirms && self.dice.chance(20) {
            self.deployment.policy = Some(self.dice.pick(&[
                json!({"max-length": 4}),
                json!({"max-length": 4, "overflow": "reject-publish"}),
                json!({"message-ttl": (EXPIRES * 1000.0) as u64}),
            ]));
            return self.repeat(count + 4, &call);
        }
        // RabbitMQ 4 does not let Celery raise its count for a countdown. It stalls behind them, which is no reference.
        let is_count_fixed = is_classic && rabbitmq_root().is_some();
        if is_classic && self.dice.chance(25) {
            let queue = self.deployment.add_queue();
            self.deployment.fleeting_queue = Some(queue);
            self.deployment.workers[0].queues.push(queue);
            self.repeat(
                if is_count_fixed { 1 } else { 3 },
                &Call { queue, countdown: BEYOND_FAULT, ..call.clone() },
            );
        }
        if self.dice.chance(35) && !is_count_fixed {
            let (count, countdown) = self.dice.pick(&[(5, BEYOND_FAULT), (20, DISTANT), (100, DISTANT)]);
            self.repeat(count, &Call { countdown, ..call.clone() });
        }
        match self.dice.count(0, 4) {
            _ if self.deployment.store == Store::None => {}
            0 | 1 => self.repeat(count, &Call { expires: true, ..call }),
            2 | 3 => {
                self.repeat(count, &Call { is_revoked: true, ..call });
                let newcomer = Worker { joins: true, queues: vec![0], ..self.deployment.workers[0].clone() };
                // Without mingle, Celery's newcomer runs revoked calls, which is no reference for kept revokes.
                let joins = self.dice.chance(40) && !self.deployment.are_strangers;
                self.deployment.workers.extend(joins.then_some(newcomer));
            }
            _ => {}
        }
    }

    /// Calls that take no time and need no store, so a worker runs all that it holds before it notices an outage.
    fn flood(&mut self) {
        let call = Call { queue: 0, seconds: 0.001, result: Kept::Ignored, ..self.call() };
        self.repeat(FLOOD, &call);
    }

    /// Short calls or workflows of one kind, with some other jobs among them.
    fn backlog(&mut self) {
        let deployment = &*self.deployment;
        // The backlog has to last until a server is down.
        let is_slow = deployment.limits.is_some()
            || deployment.faults().any(|fault| !matches!(fault.target, Target::Worker(_)));
        let (count, seconds) = match deployment.pool {
            "prefork" if is_slow || deployment.broker == "sqlite" || deployment.store == Store::Sql => {
                (20 * deployment.slots(), 0.2)
            }
            // The backlog has to outlast a silent drop.
            "prefork"
                if deployment.faults().any(|fault| matches!(fault.kind, Kind::Drop | Kind::Isolate)) =>
            {
                (320, 0.003)
            }
            "prefork" => self.dice.weighted(&[(1, (240, 0.003)), (3, (60, 0.02))]),
            // With other pools, Celery may pause for a second whenever its prefetched tasks have run.
            _ => (10 * deployment.slots(), 0.3),
        };
        let (is_chord, length) = self.dice.weighted(&[(5, (false, 1)), (4, (false, 4)), (1, (true, 4))]);
        let is_chord = is_chord && deployment.store == Store::Redis;
        let result = match deployment.store {
            Store::None => Kept::Ignored,
            Store::Redis if !is_chord => {
                self.dice.weighted(&[(8, Kept::Stored), (3, Kept::Ignored), (1, Kept::Forgotten)])
            }
            _ => Kept::Stored,
        };
        let (jobs, others) = (count / length, self.dice.pick(&[0, 0, 3, 6]));
        for _ in 0..jobs {
            let calls: Vec<_> = (0..length).map(|_| Call { seconds, result, ..self.call() }).collect();
            self.deployment.send(is_chord, calls);
            if self.dice.count(1, jobs) <= others {
                self.other_job();
            }
        }
    }

    fn other_job(&mut self) {
        let (mut call, has_store) = (self.call(), self.deployment.store != Store::None);
        match self.dice.count(0, 9) {
            0 => call.countdown = self.dice.seconds(1.0, 8.0),
            1 => call.retries = self.dice.count(1, 2),
            2 => return self.deployment.send(has_store, vec![call; 3]),
            3 => {
                self.repeat(1, &call);
                call.id_of = Some(self.deployment.calls.len() - 1);
            }
            4 if self.deployment.pool == "prefork" => call.hangs = true,
            5 | 6
                if has_store
                    && self
                        .deployment
                        .faults()
                        .any(|fault| matches!(fault.kind, Kind::Kill | Kind::Deploy)) =>
            {
                call.items = self.dice.count(8, 32);
                (call.seconds, call.is_late) = (call.items as f64 * ITEM, true);
            }
            _ => call.seconds = self.dice.seconds(1.0, 3.0),
        }
        self.repeat(1, &call);
    }

    /// The app sends a killed job again under its id. Where that is soon, it still runs when the old worker counts as dead.
    fn second_call(&mut self) {
        let lost_after = self.deployment.settings["celeriac_lost_after"].as_f64();
        let seconds = lost_after.unwrap_or(0.0) + 4.0;
        self.deployment.steps.push(Step::default());
        self.repeat(1, &Call { holds: false, id_of: Some(0), seconds, ..self.deployment.calls[0].clone() });
    }
}
