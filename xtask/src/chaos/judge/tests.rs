use super::*;
use crate::chaos::history::Life;
use crate::chaos::plan::{Call, Demands, Kept, Step, Worker};

/// Two workers with one slot each, from 0 s to 1,000 s, and one call that is sent at 0 s.
struct Case {
    deployment: Deployment,
    history: History,
}

impl Case {
    fn new(is_late: bool, notes: &[&str]) -> Self {
        let deployment = Deployment {
            workers: vec![Worker { program: Program::Tested, concurrency: 1, queues: vec![0] }; 2],
            calls: vec![Call { is_late, result: Kept::Ignored, ..Call::default() }],
            steps: vec![Step::default()],
            demands: Demands { idle: 15.0, ..Demands::default() },
            ..Deployment::default()
        };
        let life = |worker| Life { worker, ready: 0.0, stopped: 1000.0, ended: 1001.0, is_killed: false };
        let mut history = History { lives: vec![life(0), life(1)], ..History::default() };
        ["sent 0 0"].iter().chain(notes).for_each(|line| history.note(line).unwrap());
        Case { deployment, history }
    }

    fn fault(mut self, kind: Kind, from: f64, seconds: f64) -> Self {
        self.history.faults.push((Fault::new(kind, Target::Worker(0), seconds), Span(from, from + seconds)));
        if kind == Kind::Kill {
            self.history.lives[0] =
                Life { worker: 0, ready: 0.0, stopped: NEVER, ended: from, is_killed: true };
        }
        self
    }

    fn with(mut self, change: impl FnOnce(&mut Deployment, &mut History)) -> Self {
        change(&mut self.deployment, &mut self.history);
        self
    }

    /// The rules that it breaks, apart from the listed prices.
    fn broken(&self) -> Vec<Rule> {
        let all = Judge { deployment: &self.deployment, history: &self.history }.violations();
        all.into_iter().filter(|one| !one.is_listed).map(|one| one.rule).collect()
    }
}

const ONCE: [&str; 2] = ["start 0 0 0 10 1", "end 0 0 0 10 9"];
const TWICE: [&str; 4] = [ONCE[0], ONCE[1], "start 0 0 1 11 20", "end 0 0 1 11 28"];
const BESIDE: [&str; 4] = [ONCE[0], "start 0 0 1 11 5", ONCE[1], "end 0 0 1 11 13"];

#[test]
fn a_task_has_to_end_unless_it_is_early_and_killed() {
    assert_eq!(Case::new(false, &ONCE).broken(), []);
    assert_eq!(Case::new(false, &[]).fault(Kind::Kill, 5.0, 0.0).broken(), [Rule::Lost]);
    assert_eq!(Case::new(false, &["leased 0 0"]).broken(), []);
    assert_eq!(Case::new(false, &["left 0 0"]).broken(), [Rule::Unfinished]);
    assert_eq!(Case::new(false, &ONCE[..1]).fault(Kind::Kill, 5.0, 0.0).broken(), []);
    assert_eq!(Case::new(true, &ONCE[..1]).fault(Kind::Kill, 5.0, 0.0).broken(), [Rule::Lost]);
    let stored = Case::new(false, &ONCE).with(|plan, _| plan.calls[0].result = Kept::Stored);
    assert_eq!(stored.broken(), [Rule::NoResult]);
}

#[test]
fn only_a_silence_beyond_lost_after_excuses_an_early_repeat_or_an_overlap() {
    assert_eq!(Case::new(false, &TWICE).fault(Kind::Stall, 2.0, 20.0).broken(), [Rule::EarlyTwice]);
    assert_eq!(Case::new(true, &BESIDE).fault(Kind::Stall, 2.0, 20.0).broken(), [Rule::BesideItself]);
    assert_eq!(Case::new(true, &BESIDE).fault(Kind::Drop, 2.0, 75.0).broken(), [Rule::BesideItself]);
    assert_eq!(Case::new(true, &BESIDE).fault(Kind::Stall, 2.0, 75.0).broken(), []);
}

#[test]
fn a_break_may_repeat_the_one_task_that_each_slot_is_starting() {
    let cut = |is_late, notes: &[&str], at| {
        Case::new(is_late, notes).fault(Kind::Cut, at, 0.0).with(|plan, _| plan.broker = "rabbitmq")
    };
    assert_eq!(cut(false, &TWICE, 1.1).broken(), []);
    assert_eq!(cut(false, &TWICE, 1.5).broken(), [Rule::EarlyTwice]);
    assert_eq!(cut(true, &BESIDE, 2.0).broken(), []);
    assert_eq!(cut(true, &BESIDE, 3.0).broken(), [Rule::BesideItself]);
    let other = ["start 1 0 0 10 0.98", "end 1 0 0 10 0.99", "start 1 0 1 11 3", "end 1 0 1 11 4"];
    let both =
        cut(false, &[other, TWICE].concat(), 1.1).with(|plan, _| plan.calls.push(plan.calls[0].clone()));
    assert_eq!(both.broken(), [Rule::EarlyTwice]);
    let prefetched = both.with(|plan, _| plan.broker = "rabbitmq-cluster");
    assert_eq!(prefetched.broken(), []);
    let settings = serde_json::json!({"worker_prefetch_multiplier": 1});
    assert_eq!(prefetched.with(|plan, _| plan.settings = settings).broken(), [Rule::EarlyTwice]);
}

#[test]
fn a_long_stall_of_one_connection_is_a_break_only_on_three_nodes() {
    let stalled = |broker, seconds| {
        Case::new(false, &TWICE).fault(Kind::Stall, 0.5, seconds).with(|plan, history| {
            (plan.broker, history.faults[0].0.target) = (broker, Target::Connection(0, 0));
        })
    };
    assert_eq!(stalled("rabbitmq-cluster", 75.0).broken(), []);
    assert_eq!(stalled("rabbitmq-cluster", 15.0).broken(), [Rule::EarlyTwice]);
    assert_eq!(stalled("rabbitmq", 75.0).broken(), [Rule::EarlyTwice]);
}

#[test]
fn a_task_of_a_quorum_queue_may_repeat_if_a_fault_hits_the_worker_that_passes_it_on() {
    let cut = |has_quorum_queues, at| {
        let notes = ["start 0 0 1 11 1", "end 0 0 1 11 9", "start 0 0 0 10 20", "end 0 0 0 10 28"];
        Case::new(false, &notes)
            .fault(Kind::Cut, at, 0.0)
            .with(|plan, _| (plan.broker, plan.has_quorum_queues) = ("rabbitmq", has_quorum_queues))
    };
    assert_eq!(cut(true, 1.1).broken(), []);
    assert_eq!(cut(true, 1.5).broken(), [Rule::EarlyTwice]);
    assert_eq!(cut(false, 1.1).broken(), [Rule::EarlyTwice]);
}

#[test]
fn a_chord_may_fail_only_if_its_last_part_ends_in_an_outage() {
    let chord = |at| {
        let notes = [ONCE[0], ONCE[1], "start 1 0 1 11 1", "end 1 0 1 11 2", "errback 2 ChordError 12"];
        Case::new(false, &notes).fault(Kind::Cut, at, 0.0).with(|plan, _| {
            plan.calls.extend([plan.calls[0].clone(), Call { after: 0..2, ..plan.calls[0].clone() }]);
        })
    };
    assert_eq!(chord(9.1).broken(), []);
    assert_eq!(chord(11.0).broken(), [Rule::Lost]);
}

#[test]
fn a_stall_delays_the_error_of_a_send_but_causes_none() {
    let case = || {
        Case::new(false, &[ONCE[0], ONCE[1], "errback 0 Reject 40"])
            .with(|plan, _| (plan.broker, plan.calls[0].retries) = ("redis", 1))
    };
    assert_eq!(case().fault(Kind::Cut, 8.0, 0.0).fault(Kind::Stall, 8.0, 32.0).broken(), []);
    assert_eq!(case().fault(Kind::Cut, 8.0, 0.0).broken(), [Rule::Lost]);
    assert_eq!(case().fault(Kind::Stall, 8.0, 32.0).broken(), [Rule::Lost]);
}

#[test]
fn chord_unlock_may_fail_to_retry_only_in_an_outage_of_redis() {
    let chord = |broker, at| {
        let notes = [ONCE[0], ONCE[1], "start 1 0 1 11 1", "end 1 0 1 11 2", "errback 2 UnlockRejected 5"];
        Case::new(false, &notes).fault(Kind::Cut, at, 0.0).with(|plan, _| {
            plan.broker = broker;
            plan.calls.extend([plan.calls[0].clone(), Call { after: 0..2, ..plan.calls[0].clone() }]);
        })
    };
    assert_eq!(chord("redis", 4.9).broken(), []);
    assert_eq!(chord("redis", 50.0).broken(), [Rule::Lost]);
    assert_eq!(chord("rabbitmq", 4.9).broken(), [Rule::Lost]);
}

#[test]
fn a_time_limit_may_come_before_the_start_only_while_started_cannot_be_stored() {
    let timed_out = |is_tracked: bool, at| {
        Case::new(false, &["errback 0 TimeLimitExceeded 9"]).fault(Kind::Drop, at, 10.0).with(|plan, _| {
            plan.calls[0].hangs = true;
            plan.settings = serde_json::json!({"task_track_started": is_tracked});
        })
    };
    assert_eq!(timed_out(true, 1.0).broken(), []);
    assert_eq!(timed_out(true, 50.0).broken(), [Rule::Lost]);
    assert_eq!(timed_out(false, 1.0).broken(), [Rule::Lost]);
}

#[test]
fn a_body_may_run_twice_if_a_late_part_is_killed_as_it_ends() {
    let parts = [ONCE[0], ONCE[1], "start 1 0 1 11 1", "end 1 0 1 11 2"];
    let bodies = ["start 2 0 1 11 10", "end 2 0 1 11 11", "start 2 0 1 11 12", "end 2 0 1 11 13"];
    let chord = |is_late, at| {
        Case::new(is_late, &[parts, bodies].concat()).fault(Kind::Kill, at, 0.0).with(|plan, _| {
            plan.calls.extend([plan.calls[0].clone(), Call { after: 0..2, ..plan.calls[0].clone() }]);
        })
    };
    assert_eq!(chord(true, 9.1).broken(), []);
    assert_eq!(chord(true, 11.0).broken(), [Rule::Repeated]);
    assert_eq!(chord(false, 9.1).broken(), [Rule::EarlyTwice]);
}

#[test]
fn a_late_task_runs_again_only_after_a_fault() {
    assert_eq!(Case::new(true, &TWICE).broken(), [Rule::Repeated]);
    let cut = Case::new(true, &TWICE).fault(Kind::Cut, 2.0, 0.0);
    assert_eq!(cut.broken(), []);
    assert_eq!(cut.with(|plan, _| plan.demands.once = true).broken(), [Rule::Repeated]);
}

#[test]
fn a_success_has_no_errback_unless_its_process_dies_with_it() {
    let case = || Case::new(false, &[ONCE[0], ONCE[1], "errback 0 WorkerLostError 70"]);
    assert_eq!(case().fault(Kind::Drop, 2.0, 75.0).broken(), [Rule::WrongVerdict]);
    assert_eq!(case().fault(Kind::Kill, 12.0, 0.0).broken(), [Rule::WrongVerdict]);
    assert_eq!(case().fault(Kind::Kill, 9.1, 0.0).broken(), []);
}

#[test]
fn a_kill_may_lose_a_result_only_while_the_store_is_down() {
    let killed = |outage| {
        Case::new(true, &ONCE).fault(Kind::Kill, 12.0, 0.0).with(|plan, history| {
            plan.calls[0].result = Kept::Stored;
            history.faults.push((Fault::new(Kind::Restart, Target::Store, 0.0), outage));
        })
    };
    assert_eq!(killed(Span(8.0, 13.0)).broken(), []);
    assert_eq!(killed(Span(8.0, 10.0)).broken(), [Rule::NoResult]);
    assert_eq!(killed(Span(10.0, 13.0)).broken(), [Rule::NoResult]);
}

#[test]
fn a_task_may_fail_to_send_only_while_the_broker_is_away() {
    let case = Case::new(false, &[ONCE[0], ONCE[1], "errback 0 OperationalError 10"]);
    assert_eq!(case.broken(), [Rule::WrongFailure]);
    let restart = (Fault::new(Kind::Restart, Target::Broker, 5.0), Span(8.0, 13.0));
    assert_eq!(case.with(|_, history| history.faults.push(restart)).broken(), []);
}

#[test]
fn a_task_waits_beside_a_free_slot_only_for_its_countdown_a_fault_or_a_dead_machine() {
    let case = || Case::new(true, &["start 0 0 1 11 70", "end 0 0 1 11 71"]);
    assert_eq!(case().broken(), [Rule::IdleSlot]);
    assert_eq!(case().with(|plan, _| plan.calls[0].countdown = 60.0).broken(), []);
    assert_eq!(case().fault(Kind::Stall, 2.0, 58.0).broken(), []);
    assert_eq!(case().fault(Kind::Kill, 2.0, 0.0).broken(), [Rule::IdleSlot]);
    assert_eq!(case().fault(Kind::Kill, 2.0, 0.0).with(|plan, _| plan.are_apart = true).broken(), []);
}

#[test]
fn a_worker_exits_after_sigterm_and_only_then() {
    assert_eq!(
        Case::new(false, &ONCE).with(|_, history| history.lives[1].ended = 1030.0).broken(),
        [Rule::Exit]
    );
    assert_eq!(
        Case::new(false, &ONCE).with(|_, history| history.lives[1].stopped = NEVER).broken(),
        [Rule::Exit]
    );
}

#[test]
fn tasks_of_one_key_overlap_only_beside_a_frozen_holder() {
    let case = Case::new(true, &[ONCE[0], "start 1 0 1 11 5", ONCE[1], "end 1 0 1 11 13"])
        .with(|plan, _| plan.calls = vec![Call { key: Some(0), ..plan.calls[0].clone() }; 2]);
    assert_eq!(case.broken(), [Rule::OverLimit]);
    assert_eq!(case.fault(Kind::Freeze, 2.0, 13.0).broken(), []);
}

#[test]
fn a_call_is_dropped_only_for_one_that_has_not_ended() {
    let case = |sending| {
        Case::new(false, &["sending 0 0", ONCE[0], ONCE[1], sending, "errback 1 TaskRevokedError 12"])
            .with(|plan, _| plan.calls = vec![Call { key: Some(0), ..plan.calls[0].clone() }; 2])
    };
    assert_eq!(case("sending 1 5").broken(), []);
    assert_eq!(case("sending 1 11").broken(), [Rule::Lost]);
    assert_eq!(case("sending 1 5").fault(Kind::Kill, 3.0, 0.0).broken(), [Rule::Lost]);
}

#[test]
fn a_sender_that_is_left_with_the_broker_runs_again_and_so_loses_nothing() {
    let chain = |is_late, notes| {
        Case::new(is_late, notes)
            .with(|plan, _| plan.calls.push(Call { after: 0..1, ..plan.calls[0].clone() }))
    };
    let left = [ONCE[0], ONCE[1], "left 0 0"];
    assert_eq!(chain(true, &ONCE).broken(), [Rule::Lost]);
    assert_eq!(chain(true, &left).broken(), [Rule::Unfinished]);
    assert_eq!(
        chain(false, &left).fault(Kind::Rollback, 0.0, 2.0).broken(),
        [Rule::Unfinished, Rule::EarlyTwice]
    );
}

#[test]
fn a_loss_excuses_only_one_of_its_kind() {
    let symptom = |is_late, notes| {
        let Case { deployment, history } =
            &Case::new(is_late, notes).with(|plan, _| plan.calls[0].retries = 1);
        let judge = Judge { deployment, history };
        judge.symptom(&judge.violations()[0]).to_string()
    };
    assert_eq!(symptom(false, &[]), "a task is lost (early, from the client)");
    assert_eq!(symptom(false, &ONCE), "a task is lost (early, from a task)");
    assert_eq!(symptom(true, &ONCE), "a task is lost (late, from a task)");
}

#[test]
fn a_time_limit_may_take_a_result_only_while_the_store_is_down() {
    let down = |until| {
        Case::new(false, &[ONCE[0], ONCE[1], "start 1 0 0 10 11"]).with(|plan, history| {
            plan.calls.push(Call { hangs: true, ..plan.calls[0].clone() });
            plan.calls[0].result = Kept::Stored;
            history.faults.push((Fault::new(Kind::Restart, Target::Store, until - 8.0), Span(8.0, until)));
        })
    };
    assert_eq!(down(12.0).broken(), []);
    assert_eq!(down(10.0).broken(), [Rule::NoResult]);
}

#[test]
fn a_task_that_is_handed_over_continues_with_its_next_item() {
    let broken = |items: &[&str]| {
        let before = [ONCE[0], "item-0 0 0 0 10 2", "pause 0 0 0 10 3", "start 0 0 1 11 4"];
        let case = Case::new(true, &[&before, items, &["end 0 0 1 11 9"]].concat());
        case.with(|deployment, _| deployment.calls[0].items = 2).broken()
    };
    assert_eq!(broken(&["item-1 0 0 1 11 5"]), []);
    assert_eq!(broken(&["item-0 0 0 1 11 5", "item-1 0 0 1 11 6"]), [Rule::RepeatedItems]);
    assert_eq!(broken(&[]), [Rule::SkippedItem]);
}
