use super::*;
use crate::chaos::plan::Handoff;

const LAST: usize = CALLS - 1;

/// Its last call waits for these.
fn workflow(after: std::ops::Range<usize>) -> Deployment {
    let mut workflow = cut();
    workflow.calls[LAST].after = after;
    workflow
}

/// Only the last call has not run, unless the further notes say so.
fn lost(deployment: &Deployment, notes: &str, change: impl Fn(&mut History)) -> usize {
    let mut history = history(deployment, &(runs(0..LAST) + notes));
    change(&mut history);
    Judge { deployment, history: &history }.lost_writes().amount
}

#[test]
fn one_lost_write_fails_whatever_celery_does() {
    assert_eq!(harms(&workflow(0..1), &[all(), all(), runs(0..LAST)], &[runs(0..LAST)]), [LostWrite]);
}

#[test]
fn an_end_owes_its_successor_its_retry_and_its_result() {
    assert_eq!([0..0, 0..1, 0..3].map(|after| lost(&workflow(after), "", |_| {})), [0, 1, 1]);
    let mut retrying = cut();
    retrying.calls[0].retries = 1;
    assert_eq!(["", "start 0 1 0 7 20"].map(|notes| lost(&retrying, notes, |_| {})), [1, 0]);
    let states = ["state 0 PENDING 0", "state 0 FAILURE 0", "state 0 SUCCESS 0"];
    for (handoff, expected) in [(Handoff::Step, [1, 1, 0]), (Handoff::Errback, [1, 0, 1])] {
        let mut storing = cut();
        storing.calls[0] = Call { handoff, ..Call::default() };
        assert_eq!(states.map(|notes| lost(&storing, notes, |_| {})), expected);
    }
}

#[test]
fn a_message_is_not_lost_if_it_has_started_or_the_broker_has_it_or_its_sender() {
    for notes in ["start 9 0 0 7 20", "left 9 0", "left 0 0"] {
        assert_eq!(lost(&workflow(0..1), notes, |_| {}), 0, "{notes}");
    }
}

#[test]
fn only_a_worker_that_lives_owes_anything_and_none_with_the_preset() {
    let chain = workflow(0..1);
    assert_eq!(lost(&chain, "", |history| history.lives[0].is_killed = true), 0);
    assert_eq!(lost(&chain, "", |history| history.lives.push(history.lives[0].clone())), 0);
    assert_eq!(lost(&chain.with_preset(), "", |_| {}), 0);
}

#[test]
fn a_killed_child_excuses_only_its_last_writes_and_one_early_start() {
    let mut chain = workflow(0..1);
    assert_eq!(lost(&chain, "", |history| history.killed.push((8, 30.0))), 0);
    chain.calls[LAST].is_late = true;
    let kills = [(7, 1.1), (7, 30.0), (8, 1.1)];
    assert_eq!(kills.map(|kill| lost(&chain, "", |history| history.killed.push(kill))), [0, 1, 1]);
}

#[test]
fn a_server_excuses_only_what_it_has_lost_itself() {
    let judged = |after, kind, target, at: f64| {
        let fault = (Fault::new(kind, target, 0.0), Span(at, at + 2.0));
        lost(&workflow(after), "", |history| history.faults = vec![fault])
    };
    assert_eq!(judged(0..1, Kind::Rollback, Target::Broker, 0.5), 0);
    assert_eq!(judged(0..1, Kind::Rollback, Target::Broker, 20.0), 1);
    assert_eq!(judged(0..1, Kind::Rollback, Target::Store, 0.5), 1);
    assert_eq!(judged(0..3, Kind::Rollback, Target::Store, 0.5), 0);
    for kind in [Kind::Kill, Kind::Switchover, Kind::Full, Kind::RefuseLogins, Kind::LimitConnections] {
        assert_eq!(judged(0..1, kind, Target::Broker, 0.5), 1, "{kind:?}");
    }
}
