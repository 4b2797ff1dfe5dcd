mod writes;

use serde_json::json;

use super::Harm::*;
use super::*;
use crate::chaos::history::Life;
use crate::chaos::plan::{Call, Demands, Kept, Step, Worker};

const CALLS: usize = 10;
/// When the fault of a deployment begins.
const FAULT: f64 = 1.5;

/// One worker with one slot, and so a prefetch count of 4.
fn deployment(fault: Option<(Kind, f64)>) -> Deployment {
    let faults = Vec::from_iter(fault.map(|(kind, seconds)| Fault::new(kind, Target::Worker(0), seconds)));
    Deployment {
        workers: vec![Worker { program: Program::Tested, concurrency: 1, queues: vec![0], joins: false }],
        calls: vec![Call { result: Kept::Ignored, ..Call::default() }; CALLS],
        steps: vec![Step { faults, ..Step::default() }],
        demands: Demands { idle: 10.0, ..Demands::default() },
        ..Deployment::default()
    }
}

fn cut() -> Deployment {
    deployment(Some((Kind::Cut, 0.0)))
}

/// The notes of calls that run one after the other, for a second each.
fn runs(calls: impl IntoIterator<Item = usize>) -> String {
    let run = |(at, call)| format!("start {call} 0 0 7 {at};end {call} 0 0 7 {};", at + 1);
    calls.into_iter().enumerate().map(run).collect()
}

fn all() -> String {
    runs(0..CALLS)
}

fn repeating(count: usize) -> String {
    runs((0..CALLS).chain(0..count))
}

fn history(deployment: &Deployment, notes: &str) -> History {
    let life = Life { worker: 0, ready: 0.0, stopped: 1000.0, ended: 1001.0, is_killed: false };
    let faults = deployment.faults().map(|fault| (*fault, Span(FAULT, FAULT + fault.seconds))).collect();
    let mut history = History { lives: vec![life], faults, ..History::default() };
    notes.split_terminator(';').chain(["sent 0 0"]).for_each(|line| history.note(line).unwrap());
    history
}

fn standing(deployment: &Deployment, ours: &[History], celery: &[History]) -> Vec<Harm> {
    compare(deployment, ours, celery).iter().filter(|one| one.stands(3)).map(|one| one.harm).collect()
}

fn harms(deployment: &Deployment, ours: &[String], celery: &[String]) -> Vec<Harm> {
    let [ours, celery] =
        [ours, celery].map(|plays| Vec::from_iter(plays.iter().map(|notes| history(deployment, notes))));
    standing(deployment, &ours, &celery)
}

#[test]
fn without_faults_each_visible_difference_counts() {
    let differs = |ours: String| harms(&deployment(None), &[ours], &[all()]);
    assert_eq!(differs(all()), []);
    assert_eq!(differs(all() + "state 3 REVOKED 0"), [OtherState]);
    assert_eq!(differs(all() + "redelivered 3 0"), [OtherRedelivered]);
    assert_eq!(differs(all() + "errback 3 KeyError 0"), [WrongFailure, OtherErrbacks]);
    assert_eq!(differs(all() + "census queued=9 0"), [OtherCensus]);
    assert_eq!(differs(runs((0..CALLS).rev())), [OtherOrder]);
    assert_eq!(differs(repeating(1)), [Repeated, OtherRuns]);
}

#[test]
fn a_small_spread_in_the_census_of_celery_excuses_no_large_difference() {
    let plays =
        |lengths: [usize; 2]| lengths.map(|length| format!("{}census queued={length},active=1 0", all()));
    assert_eq!(harms(&deployment(None), &plays([100, 100]), &plays([0, 1])), [OtherCensus]);
    assert_eq!(harms(&deployment(None), &plays([2, 2]), &plays([0, 1])), []);
}

#[test]
fn a_difference_may_hit_another_call_in_each_play() {
    let flagged = |calls: [usize; 4]| calls.map(|call| format!("{}redelivered {call} 0", all()));
    let (calm, ours) = (deployment(None), flagged([0, 1, 2, 3]));
    assert_eq!(harms(&calm, &ours, &vec![all(); 4]), [OtherRedelivered]);
    assert_eq!(harms(&calm, &ours, &flagged([4, 5, 6, 7])), []);
}

#[test]
fn repeats_may_reach_the_prefetch_count_or_those_of_celery() {
    let judged = |ours, celery| harms(&cut(), &[repeating(ours)], &[repeating(celery)]);
    assert_eq!(judged(4, 0), []);
    assert_eq!(judged(5, 1), [Repeated]);
    assert_eq!(judged(9, 9), []);
}

#[test]
fn the_median_of_the_replays_is_compared_with_the_worst_of_celery() {
    let judged =
        |ours: [usize; 4], celery: [usize; 4]| harms(&cut(), &ours.map(repeating), &celery.map(repeating));
    assert_eq!(judged([9, 9, 0, 9], [5; 4]), [Repeated]);
    assert_eq!(judged([9, 9, 0, 0], [5; 4]), []);
    assert_eq!(judged([9; 4], [0, 0, 9, 0]), []);
}

#[test]
fn fewer_repeats_do_not_pay_for_a_loss() {
    assert_eq!(harms(&cut(), &[runs(2..CALLS)], &[repeating(9)]), [Lost, LostOrPending]);
}

#[test]
fn chance_may_cost_a_slot_one_early_task_but_only_in_a_backlog() {
    let judged = |first: Call| {
        let mut deployment = cut();
        deployment.calls[0] = Call { result: Kept::Ignored, ..first };
        harms(&deployment, &[runs(1..CALLS)], &[all()])
    };
    assert_eq!(judged(Call::default()), []);
    assert_eq!(judged(Call { is_late: true, ..Call::default() }), [LostLate]);
    assert_eq!(judged(Call { holds: true, ..Call::default() }), [Lost, LostOrPending]);
}

#[test]
fn a_loss_is_worse_than_a_call_that_the_broker_still_has() {
    let (lost, pending) = ([runs(2..CALLS)], [runs(2..CALLS) + "left 0 0;left 1 0"]);
    assert_eq!(harms(&cut(), &lost, &pending), [Lost]);
    assert_eq!(harms(&cut(), &pending, &lost), []);
    assert_eq!(harms(&cut(), &pending, &[all()]), [LostOrPending]);
}

#[test]
fn a_chain_is_broken_or_repeated_once_however_long_it_is() {
    let mut chain = cut();
    (1..CALLS).for_each(|call| chain.calls[call].after = call - 1..call);
    let count = |notes: String, harm| {
        Judge { deployment: &chain, history: &history(&chain, &notes) }.harms()[&harm].amount
    };
    assert_eq!(count(runs(0..3), BrokenWorkflow), 1);
    assert_eq!(count(runs(0..3) + "left 2 0", BrokenWorkflow), 0);
    assert_eq!(count(repeating(CALLS), Repeated), 1);
}

#[test]
fn only_a_silence_beyond_lost_after_may_fail_a_healthy_task() {
    let judged = |seconds, settings| {
        let frozen = Deployment { settings, ..deployment(Some((Kind::Freeze, seconds))) };
        harms(&frozen, &[all() + "errback 1 WorkerLostError 70"], &[all()])
    };
    assert_eq!(judged(75.0, json!({})), [WrongFailure]);
    assert_eq!(judged(310.0, json!({})), []);
    assert_eq!(judged(75.0, json!({"celeriac_lost_after": 60})), []);
}

#[test]
fn a_call_that_meets_the_lock_of_its_killed_run_is_lost() {
    let mut killed = Deployment { broker: "redis", ..deployment(Some((Kind::Kill, 0.0))) };
    (killed.calls[0].is_late, killed.calls[0].locks) = (true, true);
    let mut history = history(&killed, &format!("{}start 0 0 1 8 1;locked 0 20", runs(1..CALLS)));
    history.lives.push(Life { worker: 0, ready: 0.0, stopped: NEVER, ended: FAULT, is_killed: true });
    assert_eq!(Judge { deployment: &killed, history: &history }.harms()[&LostLate].amount, 1);
}

#[test]
fn a_slot_idles_only_as_with_celery_or_during_an_outage() {
    let slow = [runs(1..CALLS) + "start 0 0 0 7 60;end 0 0 0 7 61"];
    assert_eq!(harms(&cut(), &slow, &[all()]), [Wait]);
    assert_eq!(harms(&cut(), &slow, &slow), []);
    let stranded = [runs(1..CALLS) + "left 0 0"];
    assert_eq!(harms(&cut(), &[format!("{};redelivered 0 0", slow[0])], &stranded), []);
    assert_eq!(harms(&cut(), &slow, &stranded), [Wait]);
    assert_eq!(harms(&deployment(Some((Kind::Stall, 55.0))), &slow, &[all()]), []);
}

#[test]
fn a_worker_exits_after_sigterm_and_only_then() {
    for (stopped, ended) in [(NEVER, 20.0), (20.0, 50.0)] {
        let mut ours = history(&cut(), &all());
        (ours.lives[0].stopped, ours.lives[0].ended) = (stopped, ended);
        assert_eq!(standing(&cut(), &[ours], &[history(&cut(), &all())]), [Exit]);
    }
}

#[test]
fn one_overlap_of_a_key_fails_whatever_celery_does() {
    let mut limited = cut();
    limited.calls.iter_mut().for_each(|call| call.key = Some(0));
    let overlap = runs(1..CALLS) + "start 0 0 0 8 0.2;end 0 0 0 8 0.4";
    assert_eq!(harms(&limited, &[all(), all(), overlap.clone()], &[overlap]), [OverLimit]);
}

#[test]
fn a_call_is_dropped_only_for_one_that_has_not_ended() {
    let mut strict = cut();
    strict.demands.is_strict = true;
    let dropped = |at| format!("{}sending 1 0;sending 0 {at};errback 0 TaskRevokedError 30", runs(1..CALLS));
    assert_eq!(harms(&strict, &[dropped(0.5)], &[]), []);
    assert_eq!(harms(&strict, &[dropped(20.0)], &[]), [Lost, LostOrPending]);
}

#[test]
fn a_task_that_is_handed_over_continues_with_its_next_item() {
    let mut resumable = cut();
    resumable.calls[0].items = 2;
    let judged = |items| {
        let before = "start 0 0 0 7 10;item-0 0 0 0 7 11;pause 0 0 0 7 11;start 0 0 0 8 12";
        let play = [format!("{}{before};{items}end 0 0 0 8 15", runs(1..CALLS))];
        harms(&resumable, &play, &play)
    };
    assert_eq!(judged("item-1 0 0 0 8 14;"), []);
    assert_eq!(judged("item-0 0 0 0 8 13;item-1 0 0 0 8 14;"), [WrongItems]);
    assert_eq!(judged(""), [WrongItems]);
}

#[test]
fn a_strict_scenario_loses_only_a_killed_early_task_and_repeats_nothing_after_a_cut() {
    let mut strict = cut();
    (strict.demands.is_strict, strict.demands.once) = (true, true);
    for (is_late, expected) in [(false, &[][..]), (true, &[Lost, LostLate, LostOrPending])] {
        strict.calls[0].is_late = is_late;
        let mut killed = history(&strict, &(runs(1..CALLS) + "start 0 0 0 8 9"));
        killed.killed.push((8, 10.0));
        assert_eq!(standing(&strict, &[killed], &[]), expected);
        assert_eq!(harms(&strict, &[repeating(1)], &[]), [Repeated]);
    }
}
