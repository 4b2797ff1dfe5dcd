//! Fixed deployments, each of which repeats a few faults many times and has demands of its own.

use serde_json::json;

use super::{Call, Demands, Deployment, Fault, Kept, Kind, LimitStore, Program, Step, Store, Target, Worker};
use crate::cloud::Cloud;
use crate::dice::Dice;

const WORKER: Target = Target::Worker(0);
/// RabbitMQ forwards a delayed message again 180 s after a crash.
const PATIENCE: f64 = 180.0;
/// The seconds after which a worker gives up a silent connection to PostgreSQL, if another server answers.
const NOTICED: f64 = 15.0;
const SERVERS: &[&str] = &["rabbitmq", "redis", "postgresql"];
/// The servers on which a dead worker's late tasks wait for the visibility timeout.
const LEASING: &[&str] = &["redis", "postgresql"];
const VISIBILITY_TIMEOUT: f64 = 20.0;
const ANY: &[&str] = &["rabbitmq", "redis", "postgresql", "sqs", "pubsub"];
const CLUSTER: &[&str] = &["rabbitmq-cluster"];

/// A name, the brokers that it suits, and its deployment.
type Scenario = (&'static str, &'static [&'static str], fn(Size) -> Deployment);

/// Emulators keep their messages in memory without a limit, and SQS has no remote control.
pub const SCENARIOS: &[Scenario] = &[
    ("child-killed", ANY, |size| one_worker(size, |_| Fault::new(Kind::KillChild, WORKER, 0.0))),
    ("worker-killed", ANY, |size| with_short_leases(size, worker_killed(size))),
    ("early-return", LEASING, |size| with_early_return(size, worker_killed(size))),
    ("kills", SERVERS, |size| {
        let kinds = [Kind::KillChild, Kind::KillMessenger, Kind::KillChild, Kind::KillMain, Kind::Kill];
        with_short_leases(size, one_worker(size, |turn| Fault::new(kinds[turn % kinds.len()], WORKER, 0.0)))
    }),
    ("disconnected", ANY, |size| one_worker(size, |_| Fault::new(Kind::Cut, Target::Worker(0), 0.0))),
    ("stalled", ANY, |size| one_worker(size, |_| Fault::new(Kind::Stall, WORKER, 12.0))),
    ("broker-restarted", SERVERS, |size| {
        one_worker(size, |_| Fault::new(Kind::Restart, Target::Broker, 0.0))
    }),
    ("broker-killed", SERVERS, |size| one_worker(size, |_| Fault::new(Kind::Kill, Target::Broker, 0.0))),
    ("broker-frozen", &["postgresql"], |size| {
        one_worker(size, |_| Fault::new(Kind::Freeze, Target::Broker, 15.0))
    }),
    ("broker-replaced", &["postgresql"], |size| {
        one_worker(size, |turn| Fault::new([Kind::Failover, Kind::Switchover][turn % 2], Target::Broker, 0.0))
    }),
    ("broker-abandoned", &["postgresql"], |size| {
        one_worker(size, |_| Fault::new(Kind::Takeover, Target::Broker, NOTICED))
    }),
    ("broker-full", &["rabbitmq", "redis"], |size| {
        one_worker(size, |_| Fault::new(Kind::Full, Target::Broker, 3.0))
    }),
    ("queue-deleted", ANY, |size| one_worker(size, |_| Fault::new(Kind::DeleteQueue, Target::Broker, 0.0))),
    ("consumer-cancelled", &["rabbitmq", "redis", "postgresql", "pubsub"], |size| {
        one_worker(size, |_| Fault::new(Kind::ConsumeAnew, WORKER, 0.0))
    }),
    ("clock-set", ANY, |size| {
        one_worker(size, |turn| Fault::new(Kind::SetClock([3600, -3600][turn % 2]), WORKER, 0.0))
    }),
    ("slot-moved", &["redis-cluster"], |size| {
        one_worker(size, |_| Fault::new(Kind::MoveSlot, Target::Broker, 1.0))
    }),
    ("node-killed", CLUSTER, |size| cluster(size, Kind::Kill)),
    ("partitioned", CLUSTER, |size| cluster(size, Kind::Stall)),
    ("dead-workers", &["rabbitmq", "redis", "postgresql", "sqlite"], |size| {
        with_early_return(size, dead_workers(size))
    }),
    ("live-workers", SERVERS, live_workers),
    ("limits", SERVERS, |size| with_early_return(size, limits(size))),
];

/// The broker of a scenario, and what the command line changes.
#[derive(Clone, Copy, Default)]
pub struct Size {
    pub broker: Option<&'static str>,
    pub limit_store: Option<LimitStore>,
    pub tasks: Option<usize>,
    /// How often its faults happen.
    pub times: Option<usize>,
    /// The seconds for which a slot may idle.
    pub idle: Option<f64>,
}

impl Size {
    fn has_leases(self) -> bool {
        self.broker.is_some_and(|broker| LEASING.contains(&broker))
    }
}

/// The deployments of a scenario on the chosen broker, or else on all that it suits but the emulators.
pub fn scenarios((name, brokers, build): &Scenario, size: Size) -> impl Iterator<Item = Deployment> {
    let is_chosen =
        move |broker: &&str| size.broker.map_or(!Cloud::NAMES.contains(broker), |one| one == *broker);
    brokers.iter().copied().filter(is_chosen).map(move |broker| {
        let mut deployment = build(Size { broker: Some(broker), ..size });
        deployment.demands.idle = size.idle.unwrap_or(deployment.demands.idle);
        Deployment { name: format!("{name} on {broker}"), broker, ..deployment }
    })
}

fn base(workers: &[(Program, usize)], demands: Demands) -> Deployment {
    let worker = |&(program, concurrency)| Worker { program, concurrency, queues: vec![0], joins: false };
    let workers = workers.iter().map(worker).collect();
    Deployment {
        pool: "prefork",
        queues: 1,
        workers,
        confirms: true,
        // Celery's code fails a chord whose connection to the store breaks.
        spares_store: demands.is_strict,
        demands: Demands { patience: PATIENCE, ..demands },
        ..Deployment::default()
    }
}

fn strict(idle: f64) -> Demands {
    Demands { is_strict: true, idle, ..Demands::default() }
}

/// The late tasks of a killed worker have to run at a visibility timeout that ends within the scenario.
fn with_short_leases(size: Size, mut deployment: Deployment) -> Deployment {
    if size.has_leases() {
        deployment.visibility_timeout = Some(VISIBILITY_TIMEOUT);
        deployment.demands.idle += VISIBILITY_TIMEOUT;
    }
    deployment
}

/// They have to run at once.
fn with_early_return(size: Size, mut deployment: Deployment) -> Deployment {
    if size.has_leases() {
        deployment.settings["celeriac_restart_late_tasks"] = true.into();
    }
    deployment
}

fn worker_killed(size: Size) -> Deployment {
    one_worker(size, |_| Fault::new(Kind::Kill, WORKER, 0.0))
}

/// Short tasks, early and late in turn, and workflows. Each fault finds a backlog.
fn one_worker(size: Size, fault: impl Fn(usize) -> Fault) -> Deployment {
    let (times, is_cloud) =
        (size.times.unwrap_or(10), size.broker.is_some_and(|one| Cloud::NAMES.contains(&one)));
    let share = size.tasks.unwrap_or(10_000) / times.max(1);
    // The request of a dead client may go on leasing messages of an emulator for three leases.
    let demands = Demands { once: true, ..strict(if is_cloud { 38.0 } else { 2.0 }) };
    let mut deployment = Deployment {
        // kombu does not wait for what tasks send to an emulator, so these get no workflows.
        store: if is_cloud { Store::None } else { Store::Redis },
        delay: 1000,
        has_statedb: true,
        // A stall outlasts the heartbeats, and a task that two kills happen to hit does not wait for a minute.
        settings: json!({"broker_heartbeat": 4, "celeriac_recovery_backoff": 0}),
        ..base(&[(Program::Tested, 2)], demands)
    };
    let mut dice = Dice(0);
    for turn in 0..times {
        let starts = dice.count(share / 4, share / 2);
        deployment.steps.push(Step { starts, faults: vec![fault(turn)], ..Step::default() });
        for number in 0..share {
            let seconds = if number % 100 == 1 { 0.05 } else { 0.002 };
            let call = Call { is_late: number % 2 == 1, seconds, result: Kept::Ignored, ..Call::default() };
            deployment.send(false, [call.clone()]);
            if number % 10 == 0 && !is_cloud {
                let early = Call { result: Kept::Stored, ..call };
                let late = Call { is_late: true, ..early.clone() };
                deployment.send(false, [early]);
                for (is_chord, length) in [(false, 1), (false, 3), (true, 4)] {
                    deployment.send(is_chord, vec![late.clone(); length]);
                }
            }
        }
    }
    deployment
}

/// Three nodes with a quorum queue, and a worker on each.
fn cluster(size: Size, kind: Kind) -> Deployment {
    let demands = Demands { idle: 120.0, roll_call: true, ..Demands::default() };
    let mut deployment = Deployment { has_quorum_queues: true, ..base(&[(Program::Tested, 2); 3], demands) };
    let times = size.times.unwrap_or(10);
    for turn in 0..times {
        deployment
            .steps
            .push(Step { faults: vec![Fault::new(kind, Target::Node(turn % 3), 15.0)], ..Step::default() });
        for number in 0..size.tasks.unwrap_or(4000) / times {
            let (is_late, result) = (number % 2 == 1, Kept::Ignored);
            deployment.send(
                false,
                [Call { is_late, result, seconds: 0.3 * f64::from(is_late), ..Call::default() }],
            );
        }
    }
    deployment
}

/// Three workers are killed in turn, and every workflow has to end.
fn dead_workers(size: Size) -> Deployment {
    let demands = Demands { verdicts: true, ..strict(30.0) };
    long_workflows(size, demands, |turn| vec![Fault::new(Kind::Kill, Target::Worker(turn % 3), 0.0)])
}

/// The broker restarts, cuts all connections, and stalls for one worker or for all. No task may fail.
fn live_workers(size: Size) -> Deployment {
    long_workflows(size, Demands { idle: 30.0, ..Demands::default() }, |turn| {
        let seconds = (30 - turn / 4 % 6 * 5) as f64;
        let all = |kind, seconds| (0..3).map(|at| Fault::new(kind, Target::Worker(at), seconds)).collect();
        match turn % 4 {
            0 => vec![Fault::new(Kind::Restart, Target::Broker, 0.0)],
            1 => all(Kind::Cut, 0.0),
            2 => vec![Fault::new(Kind::Stall, Target::Worker(turn % 3), seconds)],
            _ => all(Kind::Stall, seconds),
        }
    })
}

/// Tasks of 2 to 10 s in chains and chords, beside two workers of Celery.
fn long_workflows(size: Size, demands: Demands, faults: impl Fn(usize) -> Vec<Fault>) -> Deployment {
    let workers = [[(Program::Tested, 8); 3].as_slice(), &[(Program::Celery, 2); 2]].concat();
    // Kills come every few seconds, so the default back-off would only prolong the run.
    let settings = json!({"task_track_started": true, "celeriac_recovery_backoff": 2, "celeriac_wait_for_first_run": true});
    let mut deployment = Deployment { store: Store::Redis, settings, ..base(&workers, demands) };
    let (mut dice, times) = (Dice(0), size.times.unwrap_or(50));
    let share = size.tasks.unwrap_or(2000) / times.max(1);
    for turn in 0..times {
        deployment.steps.push(Step {
            starts: share * 2 / 3,
            pause: 2.0,
            faults: faults(turn),
            ..Step::default()
        });
        for number in 0..share / 5 {
            let mut call =
                || Call { is_late: number % 2 == 1, seconds: dice.seconds(2.0, 10.0), ..Call::default() };
            deployment.send(false, [call(), call()]);
            deployment.send(true, [call(), call(), call()]);
        }
    }
    deployment
}

/// Limited tasks with 100 keys on four workers, which have more slots than that.
fn limits(size: Size) -> Deployment {
    /// The seconds of a turn of all faults, and of a fault that outlasts a permit's lease or does not.
    const TURN: f64 = 55.0;
    const LONG: f64 = 13.0;
    const SHORT: f64 = 3.0;
    let (tasks, times) = (size.tasks.unwrap_or(10_000), size.times.unwrap_or(3));
    // A task that two kills happen to hit would wait for a minute. Generated deployments have the default.
    let settings = json!({"celeriac_recovery_backoff": 0});
    let mut deployment = Deployment {
        pool: "threads",
        settings,
        limits: size.limit_store.or(Some(LimitStore::Redis)),
        ..base(&[(Program::Tested, 40); 4], strict(15.0))
    };
    deployment.steps.push(Step { starts: 100, ..Step::default() });
    let (mut dice, seconds) = (Dice(0), times as f64 * TURN * 100.0 / tasks as f64);
    for number in 0..tasks {
        let (key, seconds) = (Some(number % 100), dice.seconds(0.5, 1.5) * seconds);
        deployment.send(
            false,
            [Call {
                key,
                limit: Some(super::Limit::Concurrency),
                seconds,
                is_late: true,
                result: Kept::Ignored,
                ..Call::default()
            }],
        );
    }
    let store = if size.limit_store == Some(LimitStore::Broker) { Target::Broker } else { Target::Limits };
    for turn in 0..times {
        let worker = |offset| Target::Worker((turn + offset) % 4);
        let faults = [
            (SHORT, Fault::new(Kind::Kill, worker(0), 0.0)),
            (LONG + SHORT, Fault::new(Kind::Freeze, worker(1), LONG)),
            (0.0, Fault::new(Kind::Freeze, worker(2), SHORT)),
            (0.0, Fault::new(Kind::Restart, Target::Broker, 0.0)),
            (SHORT, Fault::new(Kind::Kill, store, [LONG, SHORT][turn % 2])),
        ];
        deployment.steps.extend(faults.map(|(pause, fault)| Step {
            pause,
            faults: vec![fault],
            ..Step::default()
        }));
    }
    deployment
}
