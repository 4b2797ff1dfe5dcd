use super::child_queue::FIRST_CHECK;
use super::startup::{FIRST_TIMEOUT, PAUSE};
use super::*;

mod back_off;

const NONE: [Token; 0] = [];

/// A turn of a scheduler whose main process forks at once.
fn turn_and_fork(scheduler: &mut Scheduler, now: Instant) -> Vec<Action> {
    let actions = scheduler.turn(now);
    for action in &actions {
        if let Action::Fork(id, _) = action {
            scheduler.forked(*id, now);
        }
    }
    actions
}

/// A scheduler in virtual time.
struct Rig {
    scheduler: Scheduler,
    now: Instant,
    last: Token,
}

impl Rig {
    /// With children that have started.
    fn new(children: usize) -> Self {
        Rig::of(Kind::Prefork, children)
    }

    fn of(kind: Kind, children: usize) -> Self {
        let now = Instant::now();
        let mut rig =
            Rig { scheduler: Scheduler::new(kind, children, Duration::from_secs(4), now), now, last: 0 };
        for action in rig.turn() {
            let Action::Fork(id, _) = action else { panic!("{action:?}") };
            rig.scheduler.children.started(id, now);
        }
        rig
    }

    /// With tasks named `short`, which are known to take 100 µs each.
    fn with_short_tasks(children: usize) -> Self {
        let mut rig = Rig::new(children);
        let [token] = rig.submit("short", 1)[..] else { panic!() };
        rig.turn();
        rig.answer(1, token, Duration::from_micros(100));
        rig
    }

    /// The same with the first of two children, while the other cannot start.
    fn with_first_of_two() -> Self {
        let mut rig = Rig::with_short_tasks(1);
        rig.scheduler.children.can_start(false, rig.now);
        rig.scheduler.children.resize(2);
        rig
    }

    fn submit(&mut self, name: &str, count: u64) -> Vec<Token> {
        let tokens: Vec<Token> = (self.last + 1..=self.last + count).collect();
        self.last += count;
        for token in &tokens {
            self.scheduler.submit(*token, Job { name: name.into(), soft_limit: None, hard_limit: None });
        }
        tokens
    }

    fn turn(&mut self) -> Vec<Action> {
        turn_and_fork(&mut self.scheduler, self.now)
    }

    fn later(&mut self, time: Duration) -> Vec<Action> {
        self.now += time;
        self.turn()
    }

    fn answer(&mut self, id: ChildId, token: Token, run: Duration) {
        assert!(self.scheduler.finished(id, token, Some(run), self.now));
    }

    /// The page of a child shows the job that runs, and how many it has begun.
    fn progress(&mut self, id: ChildId, running: Token, begun: u64) -> Vec<Token> {
        self.scheduler.progressed(id, Some(running), begun, self.now)
    }
}

fn sent(actions: &[Action]) -> Vec<(ChildId, Vec<Token>)> {
    let sent = actions.iter().filter_map(|action| match action {
        Action::Send(id, tokens) => Some((*id, tokens.clone())),
        _ => None,
    });
    sent.collect()
}

#[test]
fn jobs_not_known_to_be_short_go_to_idle_children_only() {
    let mut rig = Rig::new(2);
    rig.submit("long", 3);
    assert_eq!(sent(&rig.turn()), [(1, vec![1]), (2, vec![2])]);
    assert_eq!(rig.turn(), []);
    rig.answer(2, 2, Duration::from_secs(1));
    assert_eq!(sent(&rig.turn()), [(2, vec![3])]);
}

#[test]
fn short_jobs_are_sent_together_up_to_five_milliseconds_of_work() {
    let mut rig = Rig::with_first_of_two();
    rig.submit("short", 200);
    let packets = sent(&rig.turn());
    assert_eq!(packets.iter().map(|(_, tokens)| tokens.len()).sum::<usize>(), 50, "5 ms of 100 µs");
    assert!(packets.iter().all(|(_, tokens)| tokens.len() <= MAX_PACKET));
    let first: Vec<Token> = packets.into_iter().flat_map(|(_, tokens)| tokens).collect();
    assert!(first.is_sorted());
    for token in &first[..16] {
        rig.answer(1, *token, Duration::from_micros(100));
    }
    assert_eq!(sent(&rig.turn()).iter().map(|(_, tokens)| tokens.len()).sum::<usize>(), 16);
}

#[test]
fn the_only_child_has_one_packet_at_a_time() {
    let mut rig = Rig::with_short_tasks(1);
    let tokens = rig.submit("short", 20);
    assert_eq!(sent(&rig.turn()), [(1, tokens[..16].to_vec())]);
    for token in &tokens[..16] {
        assert_eq!(rig.turn(), []);
        rig.answer(1, *token, Duration::from_micros(100));
    }
    assert_eq!(sent(&rig.turn()), [(1, tokens[16..].to_vec())]);
}

#[test]
fn short_jobs_are_spread_over_idle_children() {
    let mut rig = Rig::with_short_tasks(2);
    rig.submit("short", 4);
    assert_eq!(sent(&rig.turn()), [(1, vec![2, 4]), (2, vec![3, 5])]);
}

#[test]
fn no_job_is_sent_ahead_to_a_child_that_runs_a_long_one() {
    let mut rig = Rig::with_first_of_two();
    rig.submit("long", 1);
    rig.submit("short", 5);
    assert_eq!(sent(&rig.turn()), [(1, vec![2])]);
    assert_eq!(rig.progress(1, 2, 2), [2]);
    assert_eq!(rig.later(Duration::from_secs(1)), []);
}

#[test]
fn jobs_behind_one_that_turns_out_to_be_long_move_to_another_child() {
    let mut rig = Rig::with_short_tasks(2);
    rig.submit("short", 6);
    assert_eq!(sent(&rig.turn()), [(1, vec![2, 4, 6]), (2, vec![3, 5, 7])]);
    for token in [3, 5, 7] {
        rig.answer(2, token, Duration::from_micros(100));
    }
    assert_eq!(rig.later(Duration::from_millis(4)), []);
    assert_eq!(rig.later(Duration::from_millis(1)), [Action::CheckProgress(1)]);
    assert_eq!(rig.progress(1, 2, 2), [2]);
    assert!(rig.scheduler.children.has_stuck_jobs(1));
    // The child has not taken the last one.
    rig.scheduler.requeue(1, &[6]);
    assert_eq!(rig.scheduler.recall(1, rig.now), Some(4));
    assert_eq!(sent(&rig.turn()), [(2, vec![6])]);
    assert_eq!(rig.progress(1, 2, 2), NONE, "too early to be certain");
    assert_eq!(sent(&rig.turn()), []);
    assert_eq!(rig.later(FIRST_CHECK), [Action::CheckProgress(1)]);
    rig.progress(1, 2, 2);
    assert_eq!(sent(&rig.turn()), [(2, vec![4])], "without an answer from the child");
    assert_eq!(rig.scheduler.children.get(1).unwrap().jobs, [2]);
    assert_eq!(
        rig.later(Duration::from_secs(1)).first(),
        Some(&Action::CheckProgress(2)),
        "the first child is not checked"
    );

    rig.answer(1, 2, Duration::from_secs(1));
    rig.submit("short", 1);
    rig.answer(2, 6, Duration::from_micros(100));
    rig.answer(2, 4, Duration::from_micros(100));
    assert_eq!(sent(&rig.turn()), [(2, vec![8])], "the first child has not confirmed the recall of 4");
    rig.scheduler.returned(1, &[4]);
    rig.submit("long", 1);
    assert_eq!(sent(&rig.turn()), [(1, vec![9])]);
}

#[test]
fn a_child_that_has_moved_on_keeps_the_recalled_jobs() {
    let mut rig = Rig::with_short_tasks(1);
    rig.submit("short", 3);
    rig.turn();
    rig.later(LOOKAHEAD);
    rig.progress(1, 2, 2);
    assert_eq!(rig.scheduler.recall(1, rig.now), Some(3));
    rig.later(FIRST_CHECK);
    assert_eq!(rig.progress(1, 3, 3), [3]);
    assert_eq!(rig.later(FIRST_CHECK), []);
    assert_eq!(rig.scheduler.children.get(1).unwrap().jobs, [2, 3, 4]);
    for token in [2, 3, 4] {
        rig.answer(1, token, Duration::from_micros(100));
    }
    rig.submit("long", 1);
    assert_eq!(sent(&rig.turn()), [(1, vec![5])]);
}

#[test]
fn a_child_gets_no_job_in_the_turn_in_which_its_jobs_may_be_recalled() {
    let mut rig = Rig::with_first_of_two();
    rig.submit("short", 2);
    rig.turn();
    rig.submit("short", 1);
    assert_eq!(rig.later(LOOKAHEAD), [Action::CheckProgress(1)]);
    rig.progress(1, 2, 2);
    assert_eq!(rig.scheduler.recall(1, rig.now), Some(3));
    assert_eq!(rig.turn(), []);
}

#[test]
fn a_running_job_has_begun_even_if_it_is_not_counted_yet() {
    let mut rig = Rig::with_short_tasks(1);
    rig.submit("short", 3);
    rig.turn();
    assert_eq!(rig.progress(1, 3, 2), [2, 3]);
    assert_eq!(rig.scheduler.recall(1, rig.now), Some(4));
}

#[test]
fn the_start_of_a_long_job_is_noticed_soon() {
    let mut rig = Rig::new(1);
    rig.submit("long", 2);
    rig.turn();
    assert_eq!(rig.later(FIRST_CHECK), [Action::CheckProgress(1)]);
    assert_eq!(rig.scheduler.progressed(1, None, 0, rig.now), NONE, "it waits for the processor");
    assert!(!rig.scheduler.children.has_stuck_jobs(1));
    assert_eq!(rig.later(FIRST_CHECK), [Action::CheckProgress(1)]);
    assert_eq!(rig.progress(1, 1, 1), [1]);
    assert_eq!(rig.progress(1, 1, 1), NONE, "once");
    assert_eq!(rig.later(Duration::from_secs(9)), []);
}

#[test]
fn each_started_job_is_reported_once() {
    let mut rig = Rig::with_short_tasks(1);
    rig.submit("short", 4);
    rig.turn();
    assert_eq!(rig.progress(1, 3, 3), [2, 3]);
    rig.answer(1, 2, Duration::from_micros(100));
    assert_eq!(rig.progress(1, 4, 4), [4]);
    rig.answer(1, 3, Duration::from_micros(100));
    rig.answer(1, 4, Duration::from_micros(100));
    assert_eq!(rig.scheduler.progressed(1, None, 4, rig.now), NONE);
    assert_eq!(rig.progress(1, 5, 5), [5]);
}

#[test]
fn a_child_that_answers_in_time_keeps_its_jobs() {
    let mut rig = Rig::with_first_of_two();
    rig.submit("short", 20);
    rig.turn();
    for token in 2..20 {
        rig.now += Duration::from_millis(3);
        rig.answer(1, token, Duration::from_millis(3) / 30);
        assert_eq!(rig.turn(), [], "{token}");
    }
}

#[test]
fn the_unstarted_jobs_of_a_dead_child_run_first_and_the_running_one_is_lost() {
    let mut rig = Rig::with_short_tasks(1);
    rig.submit("short", 5);
    rig.turn();
    rig.answer(1, 2, Duration::from_micros(100));
    // Since then 3 has ended, but its answer was not received, and 4 runs.
    let ended = rig.scheduler.ended(1, &[4], 1 + 3, rig.now);
    assert_eq!(ended, Ended { lost: vec![4], unreported: vec![3] });
    rig.submit("short", 1);
    assert_eq!(rig.turn(), [Action::Fork(2, 0)]);
    rig.scheduler.children.started(2, rig.now);
    assert_eq!(sent(&rig.turn()), [(2, vec![5, 6, 7])]);
}

#[test]
fn a_retiring_child_is_replaced_and_loses_no_job() {
    let mut rig = Rig::new(1);
    rig.submit("long", 2);
    rig.turn();
    rig.scheduler.children.retire(1);
    assert_eq!(rig.turn(), [Action::Fork(2, 1)], "in another slot while the first child lives");
    assert_eq!(rig.scheduler.ended(1, &[], 0, rig.now), Ended::default());
    rig.scheduler.children.started(2, rig.now);
    assert_eq!(sent(&rig.turn()), [(2, vec![1])]);
}

#[test]
fn a_child_that_does_not_start_is_killed_and_the_next_has_twice_as_long_after_a_pause() {
    let mut rig = Rig::new(1);
    rig.scheduler.ended(1, &[], 0, rig.now);
    for (id, seconds) in [(2, 4), (3, 8), (4, 16)] {
        assert_eq!(rig.turn(), [Action::Fork(id, 0)]);
        assert_eq!(rig.later(Duration::from_secs(seconds) - PAUSE), []);
        assert_eq!(rig.later(PAUSE), [Action::StartupTimedOut(id)]);
        rig.scheduler.ended(id, &[], 0, rig.now);
        assert_eq!(rig.turn(), []);
        assert_eq!(rig.scheduler.next(rig.now), Some(rig.now + PAUSE));
        rig.now += PAUSE;
    }
    // A child that starts in time shows that the machine is not slow.
    assert_eq!(rig.turn(), [Action::Fork(5, 0)]);
    rig.scheduler.children.started(5, rig.now);
    rig.scheduler.ended(5, &[], 0, rig.now);
    assert_eq!(rig.turn(), [Action::Fork(6, 0)]);
    assert_eq!(rig.later(Duration::from_secs(4)), [Action::StartupTimedOut(6)]);
}

#[test]
fn the_startup_timeout_never_exceeds_that_of_the_first_child() {
    let mut rig = Rig::new(1);
    rig.scheduler.ended(1, &[], 0, rig.now);
    for id in 2..12 {
        assert_eq!(rig.turn(), [Action::Fork(id, 0)]);
        assert_eq!(rig.later(FIRST_TIMEOUT), [Action::StartupTimedOut(id)]);
        rig.scheduler.ended(id, &[], 0, rig.now);
        rig.now += PAUSE;
    }
}

#[test]
fn children_after_a_slow_first_one_may_be_slow_too() {
    let now = Instant::now();
    let mut scheduler = Scheduler::new(Kind::Prefork, 2, Duration::from_secs(4), now);
    turn_and_fork(&mut scheduler, now);
    let up = now + Duration::from_secs(60);
    assert_eq!(scheduler.turn(up), []);
    scheduler.children.started(1, up);
    assert_eq!(scheduler.turn(now + FIRST_TIMEOUT - PAUSE), []);
    assert_eq!(
        scheduler.turn(now + FIRST_TIMEOUT),
        [Action::StartupTimedOut(2)],
        "twice as long as the other child took"
    );
}

#[test]
fn the_first_children_have_a_timeout() {
    let now = Instant::now();
    let mut scheduler = Scheduler::new(Kind::Prefork, 1, Duration::from_secs(4), now);
    turn_and_fork(&mut scheduler, now);
    assert_eq!(scheduler.turn(now + FIRST_TIMEOUT - PAUSE), []);
    assert_eq!(scheduler.turn(now + FIRST_TIMEOUT), [Action::StartupTimedOut(1)]);
    // A child that takes too long may only be slow.
    scheduler.ended(1, &[], 0, now + FIRST_TIMEOUT);
    let now = now + FIRST_TIMEOUT + PAUSE;
    assert_eq!(turn_and_fork(&mut scheduler, now), [Action::Fork(2, 0)]);
    assert_eq!(scheduler.turn(now + 2 * FIRST_TIMEOUT - PAUSE), []);
    assert_eq!(scheduler.turn(now + 2 * FIRST_TIMEOUT), [Action::StartupTimedOut(2)]);
}

#[test]
fn the_time_to_start_begins_when_a_busy_main_process_has_forked() {
    let mut rig = Rig::new(1);
    rig.scheduler.ended(1, &[], 0, rig.now);
    assert_eq!(rig.scheduler.turn(rig.now), [Action::Fork(2, 0)]);
    assert_eq!(rig.later(FIRST_TIMEOUT), []);
    rig.scheduler.forked(2, rig.now);
    assert_eq!(rig.later(Duration::from_secs(4)), [Action::StartupTimedOut(2)]);
}

#[test]
fn time_limits_are_due_in_time_and_removed_with_their_job() {
    let mut rig = Rig::new(1);
    let limits = |soft_limit, hard_limit| Job { name: "long".into(), soft_limit, hard_limit };
    rig.scheduler.submit(1, limits(Some(Duration::from_secs(1)), Some(Duration::from_secs(2))));
    rig.turn();
    rig.progress(1, 1, 1);
    assert_eq!(rig.later(Duration::from_secs(1)), [Action::Interrupt(1, 1, Interrupt::SoftLimit)]);
    rig.scheduler.interrupt_at(1, Interrupt::SoftLimit, rig.now + Duration::from_millis(300));
    assert_eq!(rig.later(Duration::from_millis(300)), [Action::Interrupt(1, 1, Interrupt::SoftLimit)]);
    rig.answer(1, 1, Duration::from_secs(1));
    assert_eq!(rig.later(Duration::from_secs(9)), []);
    assert!(rig.scheduler.timers.is_empty() && rig.scheduler.jobs.is_empty());
}

#[test]
fn threads_have_no_time_limits() {
    let mut rig = Rig::of(Kind::Threads, 1);
    let second = Some(Duration::from_secs(1));
    rig.scheduler.submit(1, Job { name: "long".into(), soft_limit: second, hard_limit: second });
    rig.turn();
    assert_eq!(rig.later(Duration::from_secs(9)), []);
}

#[test]
fn a_child_that_is_to_be_killed_gets_no_jobs() {
    let mut rig = Rig::new(1);
    rig.submit("long", 2);
    rig.turn();
    rig.progress(1, 1, 1);
    rig.scheduler.kill_at(1, rig.now + PAUSE);
    assert_eq!(rig.turn(), [Action::Fork(2, 1)]);
    assert_eq!(rig.later(PAUSE), [Action::Kill(1)]);
}

#[test]
fn children_are_started_and_retired_by_the_limit() {
    let mut rig = Rig::new(2);
    rig.submit("long", 1);
    rig.turn();
    rig.scheduler.children.resize(1);
    assert_eq!(rig.turn(), [Action::Exit(2)], "the idle child");
    rig.scheduler.children.resize(3);
    assert_eq!(rig.turn(), [Action::Fork(3, 2), Action::Fork(4, 3)]);
    rig.scheduler.ended(2, &[], 0, rig.now);
    rig.scheduler.children.resize(0);
    assert_eq!(rig.turn(), [Action::Exit(3), Action::Exit(4), Action::Exit(1)]);
}

#[test]
fn no_child_is_started_without_a_main_process() {
    let mut rig = Rig::new(1);
    rig.scheduler.children.can_start(false, rig.now);
    rig.scheduler.ended(1, &[], 0, rig.now);
    assert_eq!(rig.later(Duration::from_secs(60)), []);
    rig.scheduler.children.can_start(true, rig.now);
    assert_eq!(rig.turn(), [Action::Fork(2, 0)]);
}

#[test]
fn a_full_socket_is_tried_again_later() {
    let mut rig = Rig::new(1);
    rig.submit("long", 1);
    rig.turn();
    rig.scheduler.socket_is_full(1, &[1], rig.now);
    assert_eq!(rig.turn(), []);
    assert_eq!(sent(&rig.later(LOOKAHEAD)), [(1, vec![1])]);
}

#[test]
fn a_shared_child_runs_jobs_at_once_up_to_the_limit() {
    let mut rig = Rig::of(Kind::Threads, 3);
    rig.submit("any", 5);
    assert_eq!(sent(&rig.turn()), [(1, vec![1, 2, 3])]);
    rig.answer(1, 2, Duration::from_micros(1));
    assert_eq!(sent(&rig.turn()), [(1, vec![4])]);
    assert_eq!(rig.later(Duration::from_secs(1)), [], "no job waits for another");
    rig.scheduler.children.resize(4);
    assert_eq!(rig.turn(), [Action::Send(1, vec![5])]);
    rig.scheduler.children.resize(1);
    assert_eq!(rig.turn(), [], "the one child still runs all jobs");
}

#[test]
fn a_full_socket_costs_a_shared_child_one_packet_and_keeps_the_order() {
    let mut rig = Rig::of(Kind::Asyncio, 1000);
    let tokens = rig.submit("any", 1000);
    assert_eq!(sent(&rig.turn()), [(1, tokens[..16].to_vec())]);
    rig.scheduler.socket_is_full(1, &tokens[..16], rig.now);
    assert_eq!(rig.turn(), []);
    assert_eq!(sent(&rig.later(Duration::from_secs(1))), [(1, tokens[..16].to_vec())]);
    assert_eq!(sent(&rig.turn()), [(1, tokens[16..32].to_vec())]);
}

#[test]
fn all_running_jobs_of_a_shared_child_are_lost_with_it() {
    let mut rig = Rig::of(Kind::Asyncio, 4);
    rig.submit("any", 4);
    rig.turn();
    let ended = rig.scheduler.ended(1, &[4, 2], 0, rig.now);
    assert_eq!(ended, Ended { lost: vec![4, 2], unreported: vec![] });
    assert_eq!(rig.turn(), [Action::Fork(2, 0)]);
    rig.scheduler.children.started(2, rig.now);
    assert_eq!(sent(&rig.turn()), [(2, vec![1, 3])]);
}

#[test]
fn solo_cannot_be_resized() {
    let mut rig = Rig::of(Kind::Solo, 1);
    rig.scheduler.children.resize(4);
    assert_eq!((rig.turn(), rig.scheduler.children.limit()), (vec![], 1));
}
