//! What hosts and operators do to a server. Seeds take turns, with a period that has no factor in common with the others.

use crate::chaos::plan::{Call, Deployment, Fault, Kept, Kind, Store, Target};
use crate::dice::Dice;

const PERIOD: u64 = 5;
const DELIVERY_LIMIT: usize = 3;

/// Celery's workers ignore limits, and a limited task leaves its queue.
pub fn add_delivery_limit(seed: u64, deployment: &mut Deployment) {
    if seed % PERIOD == 2 && deployment.broker == "rabbitmq" && deployment.limits.is_none() {
        (deployment.has_quorum_queues, deployment.delivery_limit) = (true, Some(DELIVERY_LIMIT));
        // A worker would declare a queue that its code lacks without the limit.
        deployment.has_partial_code = false;
    }
}

/// A call that only the delivery limit ends. Another policy might drop it first.
pub fn add_poison(deployment: &mut Deployment) {
    if deployment.delivery_limit.is_some() && deployment.policy.is_none() {
        deployment
            .send(false, [Call { refuses: true, is_late: true, result: Kept::Ignored, ..Call::default() }]);
    }
}

/// The neighbours would not follow a broker that is replaced.
pub fn add_neighbours(seed: u64, deployment: &mut Deployment) {
    if ["rabbitmq", "redis"].contains(&deployment.broker) && !deployment.hits_broker() {
        deployment.has_cache = seed % PERIOD < 2 && deployment.broker == "redis";
        deployment.has_catch_all = [1, 4].contains(&(seed % PERIOD));
    }
}

/// A pooler would hold on to a server that is replaced, and it knows only one user.
pub fn add_postgres(seed: u64, deployment: &mut Deployment) {
    if deployment.broker == "postgresql" {
        let is_replaced = deployment.faults().any(Fault::replaces_broker);
        deployment.queues_countdowns = true;
        deployment.has_two_hosts = is_replaced && seed.is_multiple_of(2);
        deployment.has_pooler = seed % PERIOD < 2 && !is_replaced && !deployment.has_fault(Kind::LockOut);
    }
}

/// A failover of a hosted server, whose address leads to the new primary only some seconds later.
pub fn switchover(seed: u64, dice: &mut Dice, deployment: &Deployment) -> Option<Fault> {
    let target = match seed % PERIOD {
        _ if deployment.limits.is_some() || deployment.broker == "redis-cluster" => return None,
        2 if deployment.broker == "postgresql" => Target::Broker,
        _ if deployment.broker == "postgresql" => return None,
        3 if deployment.store == Store::Redis => Target::Store,
        2 | 3 if deployment.broker == "redis" => Target::Broker,
        _ => return None,
    };
    Some(Fault::new(Kind::Switchover, target, dice.seconds(0.0, 5.0)))
}
