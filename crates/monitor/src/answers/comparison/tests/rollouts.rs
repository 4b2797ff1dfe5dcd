//! Whole histories of a canary beside one of Celery's workers.

use std::ops::Range;

use super::*;
use crate::history::workers::{self, Description};

const CANARY: &str = "canary celeriac 0.5.0";
const SECOND: &str = "canary-2 celeriac 0.5.0";
const OLD: &str = "old Celery 5.6.2";

/// Workers are given as `name software`, and times as seconds.
#[derive(Clone, Default)]
struct Rollout {
    changes: Vec<Change>,
    descriptions: Vec<(String, Description)>,
    events: Vec<Event>,
    /// The times between which the monitor was away. Without an end, it has not come back.
    away: Option<(u32, Option<u32>)>,
    choice: Choice,
}

impl Rollout {
    fn begun() -> Self {
        Rollout::default().join(OLD, 1, &["celery"]).join(CANARY, 1, &["celery"])
    }

    /// It passes at 70.
    fn healthy() -> Self {
        Rollout::begun().runs(OLD, "mail", 10..70).runs(CANARY, "mail", 10..70)
    }

    fn join(mut self, worker: &str, at: u32, queues: &[&str]) -> Self {
        let (name, software) = worker.split_once(' ').unwrap();
        let queues = Some(queues.iter().map(|queue| (*queue).to_owned()).collect());
        self.descriptions
            .push((name.to_owned(), Description { software: Some(software.to_owned()), queues }));
        self.change(worker, at, Change::JOINED)
    }

    fn change(mut self, worker: &str, at: u32, kind: &str) -> Self {
        let worker = worker.split(' ').next().unwrap().to_owned();
        self.changes.push(Change { at: at.into(), worker, kind: kind.into(), process: None });
        self
    }

    fn restart(self, at: u32, kind: &str) -> Self {
        self.change(CANARY, at, kind).change(CANARY, at + 1, Change::JOINED)
    }

    fn runs(self, worker: &str, name: &str, seconds: Range<u32>) -> Self {
        self.runs_with(worker, name, seconds, |_| {})
    }

    fn runs_with(mut self, worker: &str, name: &str, seconds: Range<u32>, edit: fn(&mut Vec<Event>)) -> Self {
        for second in seconds {
            let mut events =
                run(&format!("{worker} {name} {second}"), worker, second, 0, "succeeded").to_vec();
            events[0].fields.insert("name", name);
            edit(&mut events);
            self.events.extend(events);
        }
        self
    }

    fn named(self, pattern: &str) -> Self {
        Rollout { choice: Choice { new: Some(pattern.to_owned()), ..self.choice }, ..self }
    }

    async fn at(self, now: u32) -> Comparison {
        let (dir, now) = (TempDir::new(), f64::from(now));
        let limits = Limits { tasks: 10_000, seconds: 1e6, bytes: 1 << 30 };
        let history = History::open(&dir.path().join("history.db"), limits).unwrap();
        let compare = history.write(move |writer| {
            writer.record(&self.events, now, |_, _, _| {})?;
            let db = &writer.db;
            self.changes.iter().try_for_each(|change| timeline::add_change(db, change))?;
            self.descriptions.iter().try_for_each(|(name, stated)| workers::describe(db, name, stated))?;
            if let Some((start, end)) = self.away {
                [start]
                    .into_iter()
                    .chain(end)
                    .try_for_each(|at| timeline::complete(db, at.into(), 0.0).map(drop))?;
            }
            if self.away.is_none_or(|(_, end)| end.is_some()) {
                timeline::complete(db, now, f64::MAX)?;
            }
            Comparison::read(db, &self.choice, now)
        });
        compare.await.unwrap()
    }

    async fn passes(self, now: u32) -> Comparison {
        let found = self.at(now).await;
        assert_eq!(found.verdict, Verdict::NotWorse, "{}", found.reason);
        found
    }

    async fn waits(self, now: u32, reason: &str) -> Comparison {
        let found = self.at(now).await;
        assert!(
            found.verdict == Verdict::Undecided && found.reason.contains(reason),
            "{reason}: {}",
            found.reason
        );
        assert_eq!(found.possible_rise, None);
        found
    }
}

#[tokio::test]
async fn a_pass_states_the_rise_that_it_rules_out() {
    Rollout::healthy().passes(70).await;
    let found = Rollout::healthy().runs(CANARY, "mail", 70..220).passes(220).await;
    assert!(found.reason.contains("more than 3 percentage points"), "{}", found.reason);
    assert!(found.possible_rise.is_some_and(|rise| (0.02..0.03).contains(&rise)));
}

#[tokio::test]
async fn a_quarter_of_failed_runs_does_not_pass() {
    let some = Rollout::begun().runs(OLD, "mail", 10..30).runs(CANARY, "mail", 10..25);
    let fail: fn(&mut Vec<Event>) = |events| events[2].kind = "task-failed".to_owned().into();
    some.runs_with(CANARY, "mail", 25..30, fail).waits(30, "may be worse").await;
}

#[tokio::test]
async fn a_stale_history_does_not_pass_and_after_a_gap_the_runs_count_anew() {
    Rollout { away: Some((70, None)), ..Rollout::healthy() }.waits(100, "ends 30 s ago").await;
    let back = Rollout { away: Some((70, Some(100))), ..Rollout::healthy() };
    back.clone().waits(101, "has a gap").await;
    back.runs(OLD, "mail", 100..160).runs(CANARY, "mail", 100..160).passes(160).await;
}

#[tokio::test]
async fn a_canary_that_is_gone_does_not_pass() {
    Rollout::healthy().change(CANARY, 75, Change::LOST).waits(80, "canary is lost").await;
    Rollout::healthy().change(CANARY, 75, Change::LEFT).waits(80, "No new worker is online").await;
    // The second one has never run a task.
    let two = Rollout::healthy().join(SECOND, 5, &["celery"]);
    two.clone().change(SECOND, 8, Change::LOST).waits(70, "canary-2 is lost").await;
    two.clone().change(SECOND, 8, Change::LOST).named("canary*").waits(70, "canary-2 is lost").await;
    two.change(SECOND, 8, Change::LEFT).passes(70).await;
}

#[tokio::test]
async fn a_canary_that_keeps_restarting_does_not_pass() {
    Rollout::healthy().restart(30, Change::LEFT).passes(70).await;
    Rollout::healthy().restart(71, Change::LEFT).waits(73, "since its restart").await;
    Rollout::healthy()
        .restart(30, Change::LEFT)
        .restart(50, Change::LEFT)
        .waits(70, "keeps restarting")
        .await;
    let once = Rollout::healthy().restart(30, Change::LOST);
    once.clone().waits(70, "must stay up").await;
    let later = once.runs(CANARY, "mail", 699..700);
    later.clone().passes(700).await;
    later.restart(50, Change::LOST).waits(700, "lost 2 times").await;
}

#[tokio::test]
async fn the_death_of_the_worker_that_a_canary_replaces_does_not_count() {
    let former = "canary Celery 5.6.2";
    let before =
        Rollout::default().join(OLD, 1, &["celery"]).join(former, 1, &["celery"]).runs(former, "mail", 2..4);
    let after = before.change(former, 5, Change::LOST).join(CANARY, 5, &["celery"]);
    after.runs(OLD, "mail", 10..70).runs(CANARY, "mail", 10..70).passes(70).await;
}

#[tokio::test]
async fn a_canary_that_hangs_does_not_pass() {
    let hang: fn(&mut Vec<Event>) = |events| events.truncate(2);
    let hung = Rollout::healthy().runs_with(CANARY, "mail", 9..10, hang);
    hung.clone().waits(70, "canary may hang").await;
    hung.runs_with(OLD, "mail", 9..10, hang).passes(70).await;
}

#[tokio::test]
async fn a_canary_that_takes_no_more_tasks_does_not_pass() {
    Rollout::healthy().runs(OLD, "mail", 70..75).passes(90).await;
    Rollout::healthy().runs(OLD, "mail", 70..90).waits(90, "the old ones took 20 tasks").await;
    Rollout::healthy().waits(300, "finished no task for 4 min").await;
    Rollout::healthy().join(SECOND, 5, &["celery"]).waits(70, "canary-2 has finished no task").await;
    Rollout::healthy().join(SECOND, 5, &[]).waits(70, "canary-2 consumes no queue").await;
    Rollout::healthy().join(SECOND, 5, &["nightly"]).passes(70).await;
    let prefetched: fn(&mut Vec<Event>) = |events| events[0].timestamp = 60.0;
    Rollout::healthy().runs_with(OLD, "mail", 70..90, prefetched).passes(90).await;
}

#[tokio::test]
async fn a_newer_software_without_runs_is_the_new_group() {
    Rollout::healthy().join("next celeriac 0.6.0", 5, &["celery"]).waits(70, "matches celeriac 0.6.0").await;
}

#[tokio::test]
async fn a_canary_is_compared_with_the_workers_of_its_queues() {
    let other = "reports Celery 5.6.2";
    let with = |queues| Rollout::healthy().join(other, 1, queues).runs(other, "report", 40..70);
    let found = with(&["reports"]).passes(70).await;
    assert_eq!((found.old.workers, found.tasks.len(), found.queues), (1, 1, vec!["celery".to_owned()]));
    assert_eq!(with(&["reports", "celery"]).passes(70).await.tasks.len(), 1);
    with(&["celery"]).waits(70, "has not run report").await;
    let in_its_queue: fn(&mut Vec<Event>) = |events| _ = events[0].fields.insert("queue", "celery");
    let shown = with(&["reports", "celery"]).runs_with(other, "report", 39..40, in_its_queue);
    shown.waits(70, "has not run report").await;
    Rollout { descriptions: Vec::new(), ..with(&["reports"]) }.waits(70, "--old").await;
}

#[tokio::test]
async fn a_coroutine_that_nobody_has_awaited_is_flagged() {
    let with = |edit: fn(&mut Vec<Event>)| Rollout::healthy().runs_with(OLD, "mail", 8..10, edit);
    let found = with(|events| _ = events[2].fields.insert("result", "<coroutine object mail at 0x7f>"));
    let found = found.waits(70, "mail has succeeded 2 times without running").await;
    assert_eq!((found.tasks[0].finding, found.tasks[0].old.counts.unawaited), (Finding::NotAwaited, 2));
    with(|events| _ = events[2].fields.insert("result", "'<coroutine object mail at 0x7f>'"))
        .passes(70)
        .await;
}
