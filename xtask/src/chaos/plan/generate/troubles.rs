//! Troubles that a worker has to outlive without falling silent. Seeds take turns, so a small sample meets them all.

use serde_json::json;

use crate::chaos::plan::{Call, Deployment, Fault, Kind, Names, Program, Step, Store, Target, Worker};
use crate::dice::Dice;

/// A `celeriac_lost_after` that passes within a play.
pub const SHORT_LOST_AFTER: f64 = 20.0;
/// One that leaves time to notice a dead node, and to try it once more.
const FAILOVER_LOST_AFTER: f64 = 40.0;
/// The seconds by which a trouble outlasts `celeriac_lost_after`, and by which a task does.
const FAULT_BEYOND: f64 = 15.0;
const TASK_BEYOND: f64 = 25.0;
/// The seconds that Celery may need to resume, and if each of its many connections takes seconds.
const PATIENCE: f64 = 45.0;
const LONG_PATIENCE: f64 = 90.0;

#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Trouble {
    Names(Names),
    PowerLoss,
    Lockout,
    StalledLog,
}

impl Trouble {
    pub fn of(seed: u64, deployment: &Deployment) -> Option<Self> {
        let trouble = match seed % 7 {
            _ if !["rabbitmq", "redis"].contains(&deployment.reference_broker()) => return None,
            _ if deployment.broker == "redis-cluster" => return None,
            // This leaves more seeds for the faults of its server.
            _ if deployment.broker == "postgresql" && seed % 21 >= 14 => return None,
            0 => Trouble::StalledLog,
            // The other troubles do not reach the limit store.
            _ if deployment.limits.is_some() => return None,
            2 => Trouble::Names(Names::Slow),
            4 => Trouble::Lockout,
            // With quorum queues, Celery connects to every URL to set up delayed delivery.
            5 if seed.is_multiple_of(2) && !deployment.has_quorum_queues => Trouble::PowerLoss,
            5 => Trouble::Names(Names::DeadFirst),
            _ => return None,
        };
        Some(trouble)
    }

    /// Whether a long task runs through it, beside a second worker that could take its worker for dead.
    pub fn has_witness(self) -> bool {
        !matches!(self, Trouble::Names(_))
    }

    /// Gives the app the settings with which it matters, and with which Celery survives it.
    pub fn prepare(self, deployment: &mut Deployment) {
        let is_slow = matches!(self, Trouble::PowerLoss | Trouble::Names(Names::Slow));
        deployment.demands.patience = if is_slow { LONG_PATIENCE } else { PATIENCE };
        let (is_redis, settings) = (deployment.reference_broker() == "redis", &mut deployment.settings);
        // Without these, redis-py waits for a dead address for minutes.
        if matches!(self, Trouble::PowerLoss | Trouble::Names(Names::DeadFirst)) {
            settings["redis_socket_connect_timeout"] = json!(2);
            if is_redis {
                settings["broker_transport_options"] =
                    json!({"socket_connect_timeout": 2, "socket_timeout": 5});
            }
        }
        if let Trouble::Names(names) = self {
            // A slow reconnect is real silence.
            settings.as_object_mut().and_then(|settings| settings.remove("celeriac_lost_after"));
            deployment.names = Some(names);
            return;
        }
        settings["celeriac_lost_after"] = json!(SHORT_LOST_AFTER);
        if self == Trouble::PowerLoss {
            settings["celeriac_lost_after"] = json!(FAILOVER_LOST_AFTER);
            // As hosted brokers advise. Then no steady traffic reveals the dead node.
            settings["worker_send_task_events"] = json!(false);
            (deployment.are_strangers, deployment.are_quiet) = (true, true);
        }
        // A false verdict shows only with a store.
        deployment.store = Store::Redis;
        if deployment.pool == "solo" {
            deployment.pool = "prefork";
        }
    }

    pub fn fault(self, dice: &mut Dice, deployment: &Deployment) -> Fault {
        let (worker, long) = (Target::Worker(0), deployment.lost_after() + FAULT_BEYOND);
        match self {
            // Only a new connection looks up a name.
            Trouble::Names(_) => Fault::new(dice.pick(&[Kind::Cut, Kind::Cut, Kind::Kill]), worker, 0.0),
            // The other node is there at once, so no outage excuses a wait.
            Trouble::PowerLoss => Fault::new(Kind::LosePower, worker, 0.0),
            Trouble::Lockout => Fault::new(Kind::LockOut, Target::Broker, long),
            Trouble::StalledLog => Fault::new(Kind::StallLog, worker, long),
        }
    }
}

/// Has a holder of the first worker run on until that worker could count as dead, and adds a worker that would end it.
pub fn add_witness(deployment: &mut Deployment) {
    // Other workers could hide that the first takes no more calls, so it gets one of its own after the fault.
    deployment.steps.push(Step::default());
    deployment.send(false, [Call { holds: false, ..deployment.calls[0].clone() }]);
    // Only a consumer of its queue ends a task. The witness joins late, or it might get the task itself.
    let (queue, seconds) = (deployment.add_queue(), deployment.lost_after() + TASK_BEYOND);
    (deployment.calls[0].queue, deployment.calls[0].seconds) = (queue, seconds);
    deployment.workers[0].queues.push(queue);
    deployment.workers.push(Worker {
        program: Program::Tested,
        concurrency: 1,
        queues: vec![queue],
        joins: true,
    });
}
