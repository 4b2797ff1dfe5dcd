mod rollouts;
mod trials;

use celeriac_protocol::{Event, Map, Value};
use celeriac_testkit::TempDir;

use super::chance::{chance_of_so_many, possible_rise};
use super::verdict::judge;
use super::*;
use crate::history::timeline::Change;
use crate::history::{Filter, History, Limits, SOFTWARE, Trouble, tasks};

fn row(name: usize, [new, old]: [(u64, u64); 2]) -> Row {
    let side =
        |(failures, runs)| Side { counts: Counts { runs, failures, ..Counts::default() }, ..Side::default() };
    Row::new(name.to_string(), side(new), side(old))
}

/// Numbers from 0 to 1.
fn random(seed: u64) -> impl FnMut() -> f64 {
    let mut state = seed;
    move || {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (state >> 11) as f64 / (1_u64 << 53) as f64
    }
}

/// 200 names that are equal in both groups. They differ in how often they run, fail and retry.
fn equal_groups(seed: u64) -> Vec<Row> {
    let mut chance = random(seed);
    let mut rows: Vec<_> = (0..200).map(|name| row(name, [(0, 0); 2])).collect();
    for row in &mut rows {
        let (rates, new_share) = ([(); 3].map(|()| chance().powi(3) / 2.0), 0.05 + chance() / 2.0);
        for _ in 0..(10.0 + 600.0 * chance().powi(2)) as u64 {
            let marks =
                Trouble::ALL.iter().zip(rates).map(|(one, rate)| one.bit() * u8::from(chance() < rate)).sum();
            (if chance() < new_share { &mut row.new } else { &mut row.old }).counts.add(marks);
        }
    }
    rows
}

#[test]
fn the_chance_is_that_of_fishers_exact_test() {
    for (own, other, expected) in [
        ((3, 4), (1, 4), 17.0 / 70.0),
        ((2, 2), (0, 100), 1.0 / 5151.0),
        ((1, 4), (3, 4), 1.0),
        ((0, 0), (0, 0), 1.0),
    ] {
        assert!((chance_of_so_many(own, other) / expected - 1.0).abs() < 1e-9, "{own:?} {other:?}");
    }
}

#[test]
fn the_possible_rise_shrinks_with_the_runs() {
    for (own, other, expected) in [
        ((0, 0), (0, 0), 1.0),
        ((0, 100), (0, 5), 6.25 / 106.25),
        ((50, 100), (50, 100), 0.1715),
        ((0, 99), (9, 9), 0.0),
    ] {
        assert!((possible_rise(own, other) - expected).abs() < 1e-4, "{own:?} {other:?}");
    }
}

#[test]
fn equal_groups_seldom_raise_an_alarm() {
    let alarms = (0..200).filter(|seed| judge(&mut equal_groups(*seed)).verdict == Verdict::Worse).count();
    assert!(alarms <= 10, "{alarms} of 200");
}

#[test]
fn a_task_that_always_fails_in_one_group_is_found_within_five_runs() {
    for (sides, finding) in [([(5, 5), (0, 100)], Finding::Worse), ([(0, 100), (5, 5)], Finding::Better)] {
        let mut rows = equal_groups(0);
        rows[0] = row(0, sides);
        judge(&mut rows);
        assert_eq!(rows[0].finding, finding);
    }
}

#[test]
fn a_suspicious_task_is_not_excused_by_the_number_of_names() {
    let mut rows = equal_groups(0);
    rows[0] = row(0, [(9, 20), (0, 20)]);
    judge(&mut rows);
    assert_eq!(rows[0].finding, Finding::MaybeWorse);
}

#[test]
fn only_a_rare_task_without_failures_may_lack_runs() {
    for (sides, finding, verdict) in [
        ([(0, 0), (0, 3)], Finding::NotRunYet, Verdict::NotWorse),
        ([(0, 19), (0, 40)], Finding::TooFewRuns, Verdict::NotWorse),
        ([(0, 19), (0, 400)], Finding::TooFewRuns, Verdict::Undecided),
        ([(1, 1), (0, 1)], Finding::MaybeWorse, Verdict::Undecided),
        ([(2, 2), (3, 40)], Finding::MaybeWorse, Verdict::Undecided),
        ([(5, 20), (0, 20)], Finding::MaybeWorse, Verdict::Undecided),
        ([(2, 30), (6, 100)], Finding::TooFewRuns, Verdict::Undecided),
        ([(0, 56), (0, 100)], Finding::TooFewRuns, Verdict::Undecided),
        ([(0, 57), (0, 100)], Finding::NoDifference, Verdict::NotWorse),
        ([(12, 200), (60, 1000)], Finding::NoDifference, Verdict::NotWorse),
    ] {
        let mut rows = [row(0, sides), row(1, [(0, 1000), (0, 1000)])];
        assert_eq!((judge(&mut rows).verdict, rows[0].finding), (verdict, finding), "{sides:?}");
    }
}

/// The events of one run at a second, on a worker that is given as `name software`.
fn run(id: &str, worker: &str, second: u32, retries: i32, end: &str) -> [Event; 3] {
    let (hostname, software) = worker.split_once(' ').unwrap();
    let texts =
        [("uuid", id), ("name", "mail"), (SOFTWARE, software)].map(|(name, text)| (name, Value::from(text)));
    let mut fields = Map::from_iter(texts);
    fields.insert("retries", retries);
    let exception = (end != "succeeded").then(|| ("exception", Value::from(format!("{end}Error('x')"))));
    exception.into_iter().for_each(|(name, value)| _ = fields.insert(name, value));
    [("received", 0.0), ("started", 0.1), (end, 0.2)].map(|(subject, delay)| Event {
        kind: format!("task-{subject}").into(),
        hostname: hostname.to_owned(),
        timestamp: f64::from(second) + delay,
        fields: fields.clone(),
        ..Event::default()
    })
}

#[tokio::test]
async fn each_run_counts_for_its_own_worker_while_both_groups_ran() {
    let dir = TempDir::new();
    let limits = Limits { tasks: 1000, seconds: 1e6, bytes: 1 << 30 };
    let history = History::open(&dir.path().join("history.db"), limits).unwrap();
    // The worker `a` keeps its name when celeriac replaces it at 100.
    let (before, new, old) = ("a Celery 5.6.2", "a celeriac 0.5.0", "b Celery 5.6.2");
    let events = [
        run("early", before, 10, 0, "failed"),
        run("unsure", "c celeriac", 101, 0, "failed"),
        run("moved", new, 110, 0, "retried"),
        run("moved", old, 111, 1, "succeeded"),
        run("twice", new, 120, 0, "succeeded"),
        run("twice", old, 121, 0, "succeeded"),
        run("first", old, 102, 0, "rejected"),
        run("late", new, 300, 0, "failed"),
    ];
    let changes =
        [(5, "a", "joined"), (5, "b", "joined"), (99, "a", "left"), (100, "a", "joined"), (200, "b", "left")];
    let write = move |writer: &mut crate::history::Writer| {
        for (at, worker, kind) in changes {
            let change = Change { at: at.into(), worker: worker.into(), kind: kind.into(), process: None };
            timeline::add_change(&writer.db, &change)?;
        }
        timeline::complete(&writer.db, 400.0, f64::MAX)?;
        // One at a time, so that each task is stored several times.
        events.as_flattened().chunks(1).try_for_each(|event| writer.record(event, 400.0, |_, _, _| {}))
    };
    history.write(write).await.unwrap();
    let compare = |choice: Choice| history.read(move |db| Comparison::read(db, &choice, 400.0));

    let found = compare(Choice::default()).await.unwrap();
    assert_eq!((&*found.new.name, &*found.old.name), ("celeriac 0.5.0", "Celery 5.6.2"));
    assert_eq!((found.since, found.until), (Some(100.0), Some(200.0)));
    let Row { new, old, .. } = &found.tasks[0];
    assert_eq!(new.counts, Counts { runs: 2, failures: 0, retries: 1, repeats: 1, unawaited: 0 });
    assert_eq!(old.counts, Counts { runs: 3, failures: 1, retries: 0, repeats: 0, unawaited: 0 });
    assert_eq!([&new.own_exceptions, &old.own_exceptions], [&["retriedError"], &["rejectedError"]]);

    let by_name =
        compare(Choice { new: Some("b*".into()), old: Some("a".into()), since: 105.0 }).await.unwrap();
    assert_eq!((by_name.new.runs, by_name.old.runs, by_name.since), (2, 2, Some(105.0)));
    let nobody = compare(Choice { new: Some("x".into()), ..Choice::default() }).await.unwrap();
    assert_eq!((nobody.verdict, nobody.reason.contains("matches x")), (Verdict::Undecided, true));

    for (filter, expected) in [
        ("retried-on:\"celeriac 0.5*\"", "moved"),
        ("repeated-on:a", "twice"),
        ("failed-on:b name:mail", "first"),
    ] {
        let filter = Filter::parse(filter, 400.0).unwrap();
        let find = move |db: &Connection| {
            tasks::by_seq(db, &tasks::find(db, &filter, i64::MAX, 9, std::time::Duration::MAX)?.seqs)
        };
        let ids: Vec<_> = history.read(find).await.unwrap().into_iter().map(|task| task.id).collect();
        assert_eq!(ids, [expected]);
    }
}

#[tokio::test]
async fn only_the_last_deploy_counts_and_so_does_a_task_that_it_lacks() {
    let dir = TempDir::new();
    let limits = Limits { tasks: 1000, seconds: 1e6, bytes: 1 << 30 };
    let history = History::open(&dir.path().join("history.db"), limits).unwrap();
    let compare = async |changes: Vec<(u32, &'static str, &'static str)>, events: Vec<Event>, now: f64| {
        let write = move |writer: &mut crate::history::Writer| {
            for (at, worker, kind) in changes {
                let change =
                    Change { at: at.into(), worker: worker.into(), kind: kind.into(), process: None };
                timeline::add_change(&writer.db, &change)?;
            }
            writer.record(&events, now, |_, _, _| {})?;
            timeline::complete(&writer.db, now, f64::MAX)?;
            Comparison::read(&writer.db, &Choice::default(), now)
        };
        history.write(write).await.unwrap()
    };
    let (new, old) = ("a celeriac 0.5.0", "b Celery 5.6.2");
    let runs = |worker: &'static str, first: u32| {
        (first..first + 60)
            .flat_map(move |second| run(&format!("{worker}{second}"), worker, second, 0, "succeeded"))
    };
    let changes = vec![(1, "a", "joined"), (1, "b", "joined")];
    let first = compare(changes, runs(new, 10).chain(runs(old, 10)).collect(), 70.0).await;
    let stale = compare(vec![(80, "a", "left"), (5000, "a", "joined")], Vec::new(), 5001.0).await;
    assert_eq!([first.verdict, stale.verdict], [Verdict::NotWorse, Verdict::Undecided]);

    let lacking = (5010..5015).map(|second| {
        let [.., mut failed] = run(&second.to_string(), new, second, 0, "failed");
        failed.fields.remove("name");
        failed.fields.insert("exception", "NotRegistered('mail')");
        failed
    });
    let second = compare(Vec::new(), lacking.chain(runs(old, 5010)).collect(), 5100.0).await;
    assert_eq!((second.verdict, second.new.runs, second.old.runs), (Verdict::Worse, 5, 60));
}
