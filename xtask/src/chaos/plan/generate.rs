//! Draws a deployment from a seed. celeriac keeps all its defaults.

use serde_json::json;

use super::{Call, Demands, Deployment, Fault, ITEM, Kept, Kind, Program, Step, Store, Target, Worker};
use crate::dice::Dice;

/// Longer than a reconnect takes on a busy machine.
const IDLE: f64 = 15.0;
/// A fault that outlasts `celeriac_lost_after`, and a task that outlasts the fault.
const LONG_FAULT: f64 = 75.0;
const LONG_TASK: f64 = 90.0;

/// The same seed gives the same deployment.
pub fn generate(seed: u64) -> Deployment {
    let mut dice = Dice(seed);
    let mut deployment = Deployment { name: format!("seed {seed}"), ..servers(&mut dice) };
    add_workers(&mut dice, &mut deployment);
    let late = dice.pick(&[0, 50, 50, 100]);
    let mut generator = Generator { dice, deployment, late };
    let steps = generator.dice.count(2, 4);
    let long_step = generator.dice.chance(25).then(|| generator.dice.count(0, steps - 1));
    (0..steps).for_each(|step| generator.step(long_step == Some(step)));
    generator.make_resumable();
    generator.deployment
}

fn servers(dice: &mut Dice) -> Deployment {
    let broker = dice.weighted(&[(9, "rabbitmq"), (1, "rabbitmq-cluster"), (9, "redis"), (1, "sqlite")]);
    let policies = [
        json!({"max-length": 100_000, "overflow": "reject-publish"}),
        json!({"message-ttl": 3_600_000}),
        json!({"expires": 1_800_000}),
        json!({"delivery-limit": 20}),
        json!({"dead-letter-exchange": "amq.fanout"}),
    ];
    let most_queues = dice.pick(&[1, 3, 20]);
    Deployment {
        broker,
        has_quorum_queues: broker == "rabbitmq-cluster" || broker == "rabbitmq" && dice.chance(30),
        policy: (broker.starts_with("rabbitmq") && dice.chance(40)).then(|| dice.pick(&policies)),
        store: dice.weighted(&[(4, Store::None), (13, Store::Redis), (3, Store::Sql)]),
        pool: dice.weighted(&[(14, "prefork"), (3, "threads"), (2, "gevent"), (1, "solo")]),
        delay: dice.pick(&[0, 0, 1000, 10_000]),
        are_apart: dice.chance(50),
        has_partial_code: dice.chance(30),
        queues: dice.count(1, most_queues),
        settings: dice.weighted(&[
            (6, json!(null)),
            (2, json!({"worker_prefetch_multiplier": 1})),
            (2, json!({"task_track_started": true, "worker_send_task_events": true})),
        ]),
        demands: Demands { idle: IDLE, ..Demands::default() },
        ..Deployment::default()
    }
}

fn add_workers(dice: &mut Dice, deployment: &mut Deployment) {
    let (count, share) = (dice.count(2, 4), dice.pick(&[100, 100, 50]));
    let (all, most_slots) = (0..deployment.queues, if deployment.pool == "solo" { 1 } else { 4 });
    let mut add = |dice: &mut Dice, program, queues| {
        let concurrency = dice.count(2.min(most_slots), most_slots);
        deployment.workers.push(Worker { program, concurrency, queues });
    };
    for number in 0..count {
        // Every queue has a worker, and every worker a queue.
        let is_own = |queue: usize| queue % count == number || queue == number % all.end;
        let queues = all.clone().filter(|queue| is_own(*queue) || dice.chance(share)).collect();
        add(dice, Program::Tested, queues);
    }
    if dice.chance(25) {
        add(dice, Program::Celery, all.clone().collect());
    }
    if dice.chance(25) {
        add(dice, Program::Tested, vec![all.end]);
        (deployment.second_app, deployment.queues) = (Some(all.end), all.end + 1);
    }
}

struct Generator {
    dice: Dice,
    deployment: Deployment,
    /// The percentage of late tasks.
    late: usize,
}

impl Generator {
    fn step(&mut self, is_long: bool) {
        self.deployment.steps.push(Step::default());
        let (first, slots) = (self.deployment.calls.len(), self.fewest_slots());
        let long_tasks = self.dice.count(1, slots.div_ceil(2));
        // A long fault should find a long task on its worker.
        for _ in 0..if is_long { self.deployment.workers.len() } else { long_tasks } {
            let seconds = if is_long { LONG_TASK } else { self.dice.seconds(5.0, 30.0) };
            let call = Call { seconds, ..self.call() };
            self.deployment.send(false, [call]);
        }
        (0..self.dice.count(2, 2 * slots)).for_each(|_| self.job());
        if self.dice.chance(50) {
            self.burst(slots);
        }
        let starts = self.dice.count(1, (self.deployment.calls.len() - first) / 2);
        let pause =
            self.dice.pick(&[0.0, 4.0]) * self.dice.seconds(0.0, 1.0) + if is_long { 2.0 } else { 0.0 };
        let mut faults = self.faults(is_long);
        if self.dice.chance(30) {
            let more = self.faults(false);
            let is_new = |fault: &Fault| !faults.iter().any(|other| have_one_target(fault, other));
            faults.extend(more.into_iter().filter(is_new).collect::<Vec<_>>());
        }
        if let Some(step) = self.deployment.steps.last_mut() {
            (step.starts, step.pause, step.faults) = (starts, pause, faults);
        }
    }

    fn make_resumable(&mut self) {
        let share = if self.deployment.store == Store::None { 0 } else { self.dice.pick(&[0, 30, 70]) };
        for call in self.deployment.calls.iter_mut().filter(|call| call.seconds > 4.0 * ITEM) {
            if self.dice.chance(share) {
                (call.items, call.is_late) = ((call.seconds / ITEM) as usize, true);
            }
        }
    }

    /// Of any queue of the first app.
    fn fewest_slots(&self) -> usize {
        let slots = |queue| {
            let workers = self.deployment.workers.iter().filter(|worker| worker.queues.contains(&queue));
            workers.map(|worker| worker.concurrency).sum()
        };
        (0..self.own_queues()).map(slots).min().unwrap_or(1)
    }

    fn own_queues(&self) -> usize {
        self.deployment.second_app.unwrap_or(self.deployment.queues)
    }

    fn call(&mut self) -> Call {
        let result = match self.deployment.store {
            Store::None => Kept::Ignored,
            Store::Redis => self.dice.pick(&[Kept::Stored, Kept::Stored, Kept::Ignored, Kept::Forgotten]),
            Store::Sql => self.dice.pick(&[Kept::Stored, Kept::Stored, Kept::Ignored]),
        };
        let (queue, is_late) = (self.dice.count(0, self.deployment.queues - 1), self.dice.chance(self.late));
        Call { queue, is_late, result, seconds: self.dice.seconds(0.1, 3.0), ..Call::default() }
    }

    fn job(&mut self) {
        let (mut call, has_store) = (self.call(), self.deployment.store != Store::None);
        match self.dice.count(0, 5) {
            0 => call.countdown = self.dice.seconds(1.0, 20.0),
            1 => call.retries = self.dice.count(1, 2),
            shape @ (2 | 3) => {
                let result = if has_store { Kept::Stored } else { Kept::Ignored };
                let queues = match self.deployment.second_app {
                    Some(queue) if queue == call.queue => vec![queue],
                    _ => (0..self.own_queues()).collect(),
                };
                let step = |_| {
                    let (queue, seconds) = (self.dice.pick(&queues), self.dice.seconds(0.0, 1.5));
                    Call { queue, seconds, result, ..call.clone() }
                };
                let calls: Vec<_> = (0..3).map(step).collect();
                return self.deployment.send(shape == 3 && has_store, calls);
            }
            _ => {}
        }
        self.deployment.send(false, [call]);
    }

    /// Short or empty calls of one kind, and among them some that exceed their time limit.
    fn burst(&mut self, slots: usize) {
        let (model, seconds) = (self.call(), self.dice.seconds(-0.007, 0.015).max(0.0));
        let (is_spread, hangs) =
            (self.dice.chance(50), self.deployment.pool == "prefork" && self.dice.chance(40));
        let count = self.dice.count(30, 80) * slots;
        for number in 0..count {
            let queue = if is_spread { self.dice.count(0, self.own_queues() - 1) } else { model.queue };
            let hangs = hangs && number % 40 == 20;
            self.deployment.send(false, [Call { queue, seconds, hangs, ..model.clone() }]);
        }
    }

    /// One fault, for a server, a connection, a worker or all workers.
    fn faults(&mut self, is_long: bool) -> Vec<Fault> {
        let Deployment { broker, store, pool, workers, .. } = &self.deployment;
        let dice = &mut self.dice;
        if !is_long && dice.chance(30) {
            let mut choices = match *broker {
                "rabbitmq" => vec![(Kind::Restart, Target::Broker), (Kind::Kill, Target::Broker)],
                "rabbitmq-cluster" => {
                    [Kind::Kill, Kind::Stall].map(|kind| (kind, Target::Node(dice.count(0, 2)))).into()
                }
                "redis" => [Kind::Restart, Kind::Kill, Kind::Failover, Kind::Rollback]
                    .map(|kind| (kind, Target::Broker))
                    .into(),
                _ => Vec::new(),
            };
            if *store == Store::Redis {
                choices.push((dice.pick(&[Kind::Restart, Kind::Restart, Kind::Rollback]), Target::Store));
            }
            if !choices.is_empty() {
                let (kind, target) = dice.pick(&choices);
                let seconds = if matches!(target, Target::Node(_)) { 15.0 } else { dice.seconds(0.0, 15.0) };
                return vec![Fault::new(kind, target, seconds)];
            }
        }
        let (short, network) = (usize::from(!is_long), usize::from(*broker != "sqlite"));
        let kind = dice.weighted(&[
            (3 * short, Kind::Kill),
            (short * usize::from(*pool == "prefork"), Kind::KillChild),
            (3 * short, Kind::Deploy),
            (2, Kind::Freeze),
            (4 * network, Kind::Stall),
            ((5 - 3 * short) * network, Kind::Drop),
            (2 * short * network, Kind::Cut),
        ]);
        let seconds = match kind {
            _ if is_long => LONG_FAULT,
            Kind::Cut | Kind::KillChild => 0.0,
            Kind::Kill => dice.seconds(0.0, 10.0),
            _ => dice.seconds(2.0, 25.0),
        };
        let tested: Vec<_> =
            (0..workers.len()).filter(|at| workers[*at].program == Program::Tested).collect();
        let (worker, is_of_network) =
            (dice.pick(&tested), matches!(kind, Kind::Stall | Kind::Drop | Kind::Cut));
        let targets = match dice.count(0, 4) {
            0 => tested.into_iter().map(Target::Worker).collect(),
            1 if is_of_network => vec![Target::Connection(worker, dice.count(0, 99))],
            _ => vec![Target::Worker(worker)],
        };
        targets.into_iter().map(|target| Fault::new(kind, target, seconds)).collect()
    }
}

fn have_one_target(one: &Fault, other: &Fault) -> bool {
    let whole = |fault: &Fault| match fault.target {
        Target::Connection(worker, _) => Target::Worker(worker),
        Target::Node(_) => Target::Broker,
        target => target,
    };
    whole(one) == whole(other)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_call_has_a_worker_and_a_seed_gives_one_deployment() {
        for seed in 0..200 {
            let deployment = generate(seed);
            let is_served = |call: &Call| {
                deployment
                    .workers
                    .iter()
                    .any(|one| one.program == Program::Tested && one.queues.contains(&call.queue))
            };
            assert!(deployment.calls.iter().all(is_served), "{deployment}");
            assert!(deployment.workers.iter().all(|worker| !worker.queues.is_empty()), "{deployment}");
            assert_eq!(deployment.to_string(), generate(seed).to_string());
        }
    }
}
