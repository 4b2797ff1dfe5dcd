//! Draws what depends on the moment at which a message returns: locks, runs that hang, and a short visibility timeout.

use crate::chaos::plan::{Deployment, Kind};
use crate::dice::Dice;

/// It outlasts the time for which the slots are held.
const VISIBILITY_TIMEOUT: f64 = 20.0;

/// Only the tasks that hold the slots are certain to run when a fault comes.
pub fn add(dice: &mut Dice, deployment: &mut Deployment) {
    if deployment.reference_broker() == "redis" && dice.chance(35) {
        deployment.visibility_timeout = Some(VISIBILITY_TIMEOUT);
        deployment.demands.patience = deployment.demands.patience.max(VISIBILITY_TIMEOUT);
    }
    let is_reused = deployment.calls.iter().any(|call| call.id_of == Some(0));
    if !deployment.has_faults_at_rest() || is_reused || deployment.has_fault(Kind::StallLog) {
        return;
    }
    // A second run needs a slot beside the one that hangs.
    let has_room = deployment.workers[0].concurrency > 1;
    match dice.count(0, 3) {
        0 | 1 => {
            for call in deployment.calls.iter_mut().filter(|call| call.holds) {
                (call.locks, call.is_late) = (true, true);
            }
        }
        2 if has_room => (deployment.calls[0].sticks, deployment.calls[0].is_late) = (true, true),
        _ => {}
    }
}
