//! Entries whose form differs between versions.

use super::*;

const DAY: i64 = 24 * HOUR;

/// An entry for the default queue that runs at these hours.
fn daily(name: &str, hours: &str, details: &str) -> Entry {
    let schedule = Schedule::Cron(Cron::parse(&format!("0 {hours} * * *"), Zone::UTC).unwrap());
    Entry { schedule, details: details.to_owned(), destination: Some("celery".to_owned()), ..every(name, 1) }
}

impl Broker {
    /// Gives each a turn every 30 s, in changing order.
    fn run(&mut self, versions: &mut [&mut Timetable], from: i64, to: i64) {
        for at in (from / ALIVE + 1..=to / ALIVE).map(|step| step * ALIVE) {
            versions.rotate_left(1);
            versions.iter_mut().for_each(|version| self.turn(version, at));
        }
    }

    fn deploy(&mut self, entries: &[Entry], at: i64) -> Timetable {
        self.start(entries, Rules::default(), at)
    }

    fn sent_by(&self, entry: &Entry) -> Vec<i64> {
        let is_own =
            |run: &&(_, i64, String)| run.2 == crate::entry::task_id(&entry.id("app"), "due", T0 + run.1);
        self.sent.iter().filter(is_own).map(|run| run.1 / HOUR).collect()
    }
}

#[test]
fn only_the_newest_form_runs_and_an_older_one_goes_on_from_it() {
    let forms = [daily("a", "1-4", "one"), daily("a", "1-4", "two"), daily("a", "1-4,12", "two")];
    let mut broker = Broker::default();
    let [mut one, mut two, mut three] = [0, 1, 2].map(|at| broker.deploy(&forms[at..=at], at as i64));
    broker.run(&mut [&mut one, &mut two, &mut three], 0, 90 * MINUTE);
    assert_eq!(forms.each_ref().map(|form| broker.record(form).superseded.is_some()), [true, true, false]);
    broker.stop(three, 90 * MINUTE);
    broker.run(&mut [&mut one, &mut two], 90 * MINUTE, 150 * MINUTE);
    broker.stop(two, 150 * MINUTE);
    broker.run(&mut [&mut one], 150 * MINUTE, 3 * HOUR);
    assert_eq!(forms.each_ref().map(|form| broker.sent_by(form)), [[3], [2], [1]]);
    assert_eq!((broker.sent.len(), broker.record(&forms[0]).runs), (3, 3));
}

#[test]
fn an_older_form_sends_the_run_of_a_newer_one_that_is_silent() {
    for hours in ["1", "1,13"] {
        let (mut broker, old, new) = (Broker::default(), daily("a", "1", "old"), daily("a", hours, "new"));
        let mut older = broker.deploy(std::slice::from_ref(&old), HOUR - MINUTE);
        let mut frozen = broker.deploy(std::slice::from_ref(&new), HOUR - 9 * SECOND);
        broker.turn(&mut older, HOUR);
        assert_eq!((broker.sent.len(), older.next_look()), (0, T0 + HOUR + 5 * SECOND));
        assert!(older.is_outdated(older.next_look()));
        broker.turn(&mut older, HOUR + 5 * SECOND);
        broker.run(&mut [&mut older, &mut frozen], HOUR, 2 * HOUR);
        assert_eq!((broker.sent_by(&old), broker.sent.len()), (vec![1], 1));
    }
}

#[test]
fn stages_and_separate_entries_and_released_versions_silence_nothing() {
    for destination in [Some("staging".to_owned()), None] {
        let (mut broker, other) = (Broker::default(), Entry { destination, ..daily("a", "1", "other") });
        let (mut one, mut two) = (broker.deploy(&[other], 0), broker.deploy(&[daily("a", "1", "")], 1));
        broker.run(&mut [&mut one, &mut two], 0, 2 * HOUR);
        assert_eq!(broker.dues("a"), [HOUR, HOUR]);
    }
}

#[test]
fn a_deploy_sends_no_moved_or_restored_crontab() {
    let release = |moved, has_all| {
        let restored = [daily("restored", "1", "")].into_iter().filter(|_| has_all);
        restored.chain([daily("moved", moved, "")]).collect::<Vec<_>>()
    };
    let mut broker = Broker::default();
    let (first, mut second) = (broker.deploy(&release("1", true), 0), broker.deploy(&release("1", false), 1));
    broker.stop(first, 2);
    broker.run(&mut [&mut second], 0, 3 * HOUR);
    let mut third = broker.deploy(&release("2", true), 3 * HOUR + 1);
    broker.run(&mut [&mut second, &mut third], 3 * HOUR, DAY + 3 * HOUR);
    assert_eq!(broker.dues("moved"), [HOUR, DAY + 2 * HOUR]);
    assert_eq!(broker.dues("restored"), [DAY + HOUR]);
    // The rollback comes after the other form's time, and after its own.
    broker.stop(third, DAY + 3 * HOUR);
    broker.run(&mut [&mut second], DAY + 3 * HOUR, DAY + 4 * HOUR);
    assert_eq!(broker.sent.len(), 3);
}

#[test]
fn a_run_that_is_due_between_two_versions_is_sent() {
    for new in [daily("a", "1", "new"), daily("a", "1,13", "")] {
        let mut broker = Broker::default();
        let old = broker.deploy(&[daily("a", "1", "")], 0);
        broker.stop(old, HOUR - MINUTE);
        broker.deploy(&[new], HOUR + MINUTE);
        assert_eq!(broker.dues("a"), [HOUR]);
    }
}

#[test]
fn a_second_schedule_of_the_app_does_not_count_as_a_deploy() {
    let cleanup = daily("celery.backend_cleanup", "4", "");
    for (shared, stopped) in [(cleanup, MINUTE), (daily("shared", "4", ""), 2 * HOUR)] {
        let (mut broker, own) = (Broker::default(), [shared.clone(), daily("own", "3", "")]);
        let (mut one, mut other) = (broker.deploy(&own, 0), broker.deploy(&[shared], 1));
        broker.run(&mut [&mut one, &mut other], 0, stopped);
        broker.stop(one, stopped);
        broker.run(&mut [&mut other], stopped, 3 * HOUR);
        broker.deploy(&own, 3 * HOUR + MINUTE);
        assert_eq!(broker.dues("own"), [3 * HOUR]);
    }
}

#[test]
fn instances_that_differ_for_long_are_named() {
    let since = |ago: i64| Record {
        name: "a".to_owned(),
        superseded: Some(crate::time::now() - ago),
        ..Record::default()
    };
    assert_eq!(crate::operations::disagreement([&since(9 * MINUTE), &Record::default()]), None);
    assert!(
        crate::operations::disagreement([&since(11 * MINUTE)]).unwrap().contains("differed in \"a\" for")
    );
}

#[test]
fn a_restart_beside_another_host_or_stage_skips_no_run() {
    let own = [daily("shared", "4", ""), daily("own", "3", "")];
    let staging = Entry { destination: Some("staging".to_owned()), ..daily("own", "3", "staging") };
    for (other, runs) in [(own[0].clone(), 1), (staging, 2)] {
        let mut broker = Broker::default();
        let (first, mut other) = (broker.deploy(&own, 0), broker.deploy(&[other], 3 * HOUR - MINUTE));
        broker.stop(first, 3 * HOUR - 10 * SECOND);
        broker.turn(&mut other, 3 * HOUR);
        broker.deploy(&own, 3 * HOUR + 10 * SECOND);
        assert_eq!(broker.dues("own").len(), runs);
    }
}

#[test]
fn the_standby_of_a_moved_crontab_sends_the_run_of_its_takeover() {
    let (mut broker, new) = (Broker::default(), daily("a", "2", ""));
    let mut old = broker.deploy(&[daily("a", "1", "")], 90 * MINUTE);
    let mut killed = broker.deploy(std::slice::from_ref(&new), 91 * MINUTE);
    let mut standby = Timetable::new("app", vec![new], Rules::default(), T0 + 92 * MINUTE);
    broker.run(&mut [&mut old, &mut killed], 91 * MINUTE, 2 * HOUR - 1);
    broker.turn(&mut old, 2 * HOUR + 5 * SECOND);
    broker.turn(&mut standby, 2 * HOUR + 6 * SECOND);
    assert_eq!(broker.dues("a"), [2 * HOUR]);
}
