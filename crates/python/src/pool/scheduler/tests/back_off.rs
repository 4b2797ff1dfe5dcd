//! Children that keep dying at once.

use super::super::children::PROBATION;
use super::*;

impl Rig {
    /// Waits for the next children. Returns them, the pause in seconds, and the number of failures that was reported.
    fn replacements(&mut self) -> (Vec<ChildId>, u64, Option<u32>) {
        let (mut forked, since, mut reported) = (Vec::new(), self.now, None);
        loop {
            for action in self.turn() {
                match action {
                    Action::Fork(id, _) => forked.push(id),
                    Action::ChildrenKeepDying { times, .. } => reported = Some(times),
                    _ => {}
                }
            }
            if !forked.is_empty() {
                return (forked, (self.now - since).as_secs(), reported);
            }
            self.now = self.scheduler.next(self.now).unwrap();
        }
    }

    /// Lets each of the first children and of their replacements `end`. Returns each pause and what was reported.
    fn rounds(&mut self, count: usize, end: impl Fn(&mut Rig, ChildId)) -> (Vec<u64>, Vec<u32>) {
        let (mut pauses, mut reports) = (Vec::new(), Vec::new());
        for _ in 0..count {
            let living = (1..100).filter(|id| self.scheduler.children.get(*id).is_some());
            living.collect::<Vec<_>>().into_iter().for_each(|id| end(self, id));
            let (_, pause, reported) = self.replacements();
            pauses.push(pause);
            reports.extend(reported);
        }
        (pauses, reports)
    }

    fn dies(&mut self, id: ChildId) {
        self.scheduler.ended(id, &[], 0, self.now);
    }

    fn dies_when_up(&mut self, id: ChildId) {
        self.scheduler.children.started(id, self.now);
        self.dies(id);
    }

    fn reaches_its_limit_of_tasks(&mut self, id: ChildId) {
        self.scheduler.children.started(id, self.now);
        self.submit("any", 1);
        self.turn();
        self.answer(id, self.last, Duration::from_millis(1));
        self.scheduler.says_goodbye(id);
        self.scheduler.ended(id, &[], 1, self.now);
    }
}

#[test]
fn the_pause_doubles_while_children_die_as_soon_as_they_are_up() {
    for children in [1, 8] {
        let (pauses, reports) = Rig::new(children).rounds(9, Rig::dies_when_up);
        assert_eq!(pauses, [0, 0, 1, 2, 4, 8, 16, 30, 30], "{children} children");
        assert_eq!(reports, [3, 4, 5, 6, 7, 8, 9]);
    }
}

#[test]
fn the_pause_doubles_while_children_die_before_they_are_up() {
    assert_eq!(Rig::new(2).rounds(5, Rig::dies), (vec![0, 1, 1, 2, 4], vec![3, 4, 5]));
}

#[test]
fn a_child_that_says_goodbye_without_a_task_has_failed() {
    let leaves = |rig: &mut Rig, id| {
        rig.scheduler.says_goodbye(id);
        rig.dies_when_up(id);
    };
    assert_eq!(Rig::new(1).rounds(4, leaves).0, [0, 0, 1, 2]);
}

#[test]
fn tasks_that_crash_their_children_do_not_delay_others() {
    let crashes = |rig: &mut Rig, id| {
        rig.scheduler.children.started(id, rig.now);
        let running = rig.submit("any", 1);
        rig.turn();
        rig.scheduler.ended(id, &running, 1, rig.now);
    };
    assert_eq!(Rig::new(1).rounds(6, crashes), (vec![0; 6], vec![]));
}

#[test]
fn children_that_worked_or_were_told_to_exit_have_not_failed() {
    let is_told = |rig: &mut Rig, id| {
        rig.scheduler.children.restart();
        rig.dies_when_up(id);
    };
    let grows_old = |rig: &mut Rig, id| {
        rig.scheduler.children.started(id, rig.now);
        rig.now += PROBATION;
        rig.dies(id);
    };
    for end in [Rig::reaches_its_limit_of_tasks, is_told, grows_old] {
        assert_eq!(Rig::new(1).rounds(5, end), (vec![0; 5], vec![]));
    }
}

#[test]
fn a_new_child_that_works_ends_the_back_off() {
    let mut rig = Rig::new(1);
    rig.rounds(5, Rig::dies_when_up);
    rig.rounds(1, Rig::reaches_its_limit_of_tasks);
    assert_eq!(rig.rounds(3, Rig::dies_when_up).0, [0, 0, 1]);
}

#[test]
fn an_old_child_that_works_does_not_end_the_back_off() {
    let mut rig = Rig::with_short_tasks(2);
    let all_but_the_first = |rig: &mut Rig, id| {
        if id > 1 {
            rig.dies_when_up(id);
        }
    };
    assert_eq!(rig.rounds(5, all_but_the_first).0, [0, 0, 1, 2, 4]);
}

#[test]
fn a_startup_timeout_of_zero_does_not_stop_the_scheduler() {
    let now = Instant::now();
    let mut scheduler = Scheduler::new(Kind::Prefork, 1, Duration::ZERO, now);
    assert_eq!(turn_and_fork(&mut scheduler, now), [Action::Fork(1, 0)]);
    assert!(scheduler.next(now) > Some(now));
}
