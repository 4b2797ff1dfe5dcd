//! A probe that the broker has accepted proves no leader.

use super::{Faults, Role, each};

#[test]
fn workers_agree_on_a_leader_although_the_broker_returns_nothing() {
    each(100, |run| {
        let faults = Faults { accepts_all: true, ..run.rough() };
        let mut sim = run.sim(faults);
        let size = [1, 2, 3, 10, 40][run.seed as usize % 5];
        sim.start_within([0.0, 1.0, 30.0][run.random.below(3)], size, "w", Role::Watch);
        sim.run(20.0);
        sim.check_converged();
        sim.check_told(true);
        sim.check_reigns(3.0);
        if size > 1 {
            sim.crash(sim.lead());
            sim.run(30.0);
            sim.check_converged();
            sim.check_told(true);
        }
        sim
    });
}

#[test]
fn a_newcomer_replaces_a_lone_leader_that_stays_frozen_but_not_one_that_stalls() {
    each(40, |run| {
        let mut sim = run.settled(1, Faults::NONE);
        sim.pause(sim.lead(), 1000.0);
        let newcomer = sim.start("new@h", Role::Watch);
        sim.run(40.0);
        let leads_early = sim.processes[newcomer].leads();
        sim.run(30.0);
        if leads_early || !sim.processes[newcomer].leads() {
            sim.fail(format!("it leads too early ({leads_early}), or not at all"));
        }
        sim
    });
}
