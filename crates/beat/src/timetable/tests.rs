mod forms;
mod losses;

use celeriac_broker::ledger::Rows;

use super::*;
use crate::cron::{Cron, Zone};

const MINUTE: i64 = 60 * SECOND;
const HOUR: i64 = 60 * MINUTE;
/// Midnight.
const T0: Time = 20_000 * 24 * HOUR;

fn every(name: &str, interval: i64) -> Entry {
    Entry::new(name.to_owned(), "task".to_owned(), Schedule::Every(interval), String::new())
}

fn hourly() -> Entry {
    Entry { schedule: Schedule::Cron(Cron::parse("0 * * * *", Zone::UTC).unwrap()), ..every("hourly", 1) }
}

fn skipping() -> Rules {
    Rules { catches_up: false, ..Rules::default() }
}

/// A ledger, and all that was sent with it: the entry's name, the due time after `T0`, the task's id.
#[derive(Default)]
struct Broker {
    rows: Rows,
    sent: Vec<(String, i64, String)>,
}

impl Broker {
    fn start(&mut self, entries: &[Entry], rules: Rules, at: i64) -> Timetable {
        let mut timetable = Timetable::new("app", entries.to_vec(), rules, T0 + at);
        self.turn(&mut timetable, at);
        timetable
    }

    /// Loads the ledger and carries out all that is due.
    fn turn(&mut self, timetable: &mut Timetable, at: i64) {
        self.follow(timetable, at);
        self.apply(timetable.load(T0 + at));
        while let Some(step) = timetable.take_due(T0 + at, 1).pop() {
            self.commit(timetable, step);
        }
    }

    /// What a standby does.
    fn follow(&mut self, timetable: &mut Timetable, at: i64) {
        let restored = timetable.backup.restore(&self.rows, T0 + at);
        timetable.backup.replace(self.rows.clone(), &restored, T0 + at);
        self.apply(restored);
    }

    fn stop(&mut self, timetable: Timetable, at: i64) {
        timetable.sign_off(T0 + at).apply(&mut self.rows);
    }

    fn apply(&mut self, changes: Vec<Change>) {
        changes.into_iter().for_each(|change| change.apply(&mut self.rows));
    }

    fn commit(&mut self, timetable: &mut Timetable, step: Step) {
        if let Action::Send { task_id, due } = &step.action {
            self.sent.push((step.record.name.clone(), due.saturating_sub(T0), task_id.clone()));
        }
        timetable.change(&step).apply(&mut self.rows);
        timetable.finish(step);
    }

    fn dues(&self, name: &str) -> Vec<i64> {
        self.sent.iter().filter(|run| run.0 == name).map(|run| run.1).collect()
    }

    fn edit(&mut self, entry: &Entry, change: impl FnOnce(&mut Record)) {
        let mut record = self.record(entry);
        change(&mut record);
        record.change(&entry.id("app")).apply(&mut self.rows);
    }

    fn record(&self, entry: &Entry) -> Record {
        Record::read(&self.rows, &entry.id("app")).unwrap()
    }
}

#[test]
fn a_standby_sends_every_run_of_a_takeover_and_intervals_do_not_drift() {
    let (mut broker, entries) = (Broker::default(), [every("a", 2 * SECOND)]);
    let mut leader = broker.start(&entries, skipping(), 0);
    let mut standby = Timetable::new("app", entries.to_vec(), skipping(), T0 + SECOND);
    broker.turn(&mut leader, 2 * SECOND + 300);
    broker.turn(&mut standby, 9 * SECOND);
    assert_eq!(broker.dues("a"), [2, 4, 6, 8].map(|second| second * SECOND));
    assert_eq!((standby.next_wake(), broker.record(&entries[0]).late), (T0 + 10 * SECOND, SECOND));
}

#[test]
fn a_run_that_was_not_stored_is_repeated_with_its_id() {
    let mut broker = Broker::default();
    let mut leader = broker.start(&[hourly()], Rules::default(), MINUTE);
    let Action::Send { task_id, .. } = leader.take_due(T0 + HOUR, 9).remove(0).action else { panic!() };
    broker.start(&[hourly()], Rules::default(), 3 * HOUR + MINUTE);
    assert_eq!(broker.sent, [("hourly".to_owned(), HOUR, task_id)]);
}

/// django-celery-beat's report 537: beat is down from 00:55 to 01:55.
#[test]
fn after_downtime_a_missed_run_is_sent_once_or_skipped() {
    let strict = Rules { cron_deadline: Some(10 * MINUTE), ..Rules::default() };
    let lenient = Rules { cron_deadline: Some(HOUR), ..Rules::default() };
    for (rules, hours, missed) in
        [(Rules::default(), &[1, 2][..], 0), (lenient, &[1, 2], 0), (skipping(), &[2], 1), (strict, &[2], 1)]
    {
        let mut broker = Broker::default();
        broker.start(&[hourly()], rules.clone(), 55 * MINUTE);
        let mut again = broker.start(&[hourly()], rules, HOUR + 55 * MINUTE);
        broker.turn(&mut again, 2 * HOUR);
        assert_eq!(broker.dues("hourly"), hours.iter().map(|hour| hour * HOUR).collect::<Vec<_>>());
        assert_eq!(broker.record(&hourly()).missed, missed);
    }
}

#[test]
fn after_downtime_an_interval_starts_anew_or_keeps_its_phase() {
    for (rules, sent, next, missed) in [(Rules::default(), 1, 45, 2), (skipping(), 0, 40, 3)] {
        let (mut broker, entries) = (Broker::default(), [every("a", 10 * SECOND)]);
        broker.start(&entries, rules.clone(), 0);
        broker.start(&entries, rules, 35 * SECOND);
        let record = broker.record(&entries[0]);
        assert_eq!((broker.sent.len(), record.next, record.missed), (sent, Some(T0 + next * SECOND), missed));
    }
}

#[test]
fn a_long_outage_sends_no_burst() {
    let (mut broker, entries) = (Broker::default(), [every("a", SECOND)]);
    let mut leader = broker.start(&entries, Rules::default(), 0);
    broker.turn(&mut leader, HOUR);
    assert_eq!((broker.sent.len(), broker.record(&entries[0]).missed), (1, 3599));
}

#[test]
fn versions_share_their_common_entries_and_silence_no_other() {
    let mut broker = Broker::default();
    let other_arguments = Entry { details: "[2]".to_owned(), ..every("changed", SECOND) };
    let old = [every("common", SECOND), every("changed", SECOND), every("removed", SECOND)];
    let mut old = broker.start(&old, Rules::default(), 0);
    let new = [every("added", SECOND), other_arguments, every("common", SECOND)];
    let mut new = broker.start(&new, Rules::default(), 0);
    for second in 1..=4 {
        let order = if second % 2 == 0 { [&mut old, &mut new] } else { [&mut new, &mut old] };
        order.into_iter().for_each(|timetable| broker.turn(timetable, second * SECOND));
    }
    assert_eq!(["common", "removed", "added", "changed"].map(|name| broker.dues(name).len()), [4, 4, 4, 8]);
    assert_eq!((old.versions(), new.versions()), (2, 2));
}

#[test]
fn a_changed_entry_keeps_its_last_run_and_its_pause() {
    let (mut broker, before, after) = (Broker::default(), every("a", 24 * HOUR), every("a", 23 * HOUR));
    broker.start(std::slice::from_ref(&before), Rules::default(), 0);
    broker.edit(&before, |record| record.paused = true);
    broker.start(std::slice::from_ref(&after), Rules::default(), 20 * HOUR);
    let record = broker.record(&after);
    assert_eq!((record.next, record.paused), (Some(T0 + 23 * HOUR), true));
}

#[test]
fn a_rollback_repeats_nothing_and_a_second_schedule_keeps_its_missed_run() {
    let form = |details: &str| [Entry { details: details.to_owned(), ..hourly() }];
    let mut broker = Broker::default();
    broker.start(&form("old"), Rules::default(), 0);
    let mut new = broker.start(&form("new"), Rules::default(), 10 * MINUTE);
    broker.turn(&mut new, HOUR);
    broker.start(&form("old"), Rules::default(), HOUR + 10 * MINUTE);
    assert_eq!(broker.dues("hourly"), [HOUR]);

    let mut broker = Broker::default();
    let [mut one, mut two] = ["one", "two"].map(|details| broker.start(&form(details), Rules::default(), 0));
    broker.turn(&mut one, HOUR);
    broker.turn(&mut two, HOUR);
    broker.turn(&mut one, 2 * HOUR);
    broker.start(&form("two"), Rules::default(), 2 * HOUR + 10 * MINUTE);
    assert_eq!(broker.dues("hourly"), [HOUR, HOUR, 2 * HOUR, 2 * HOUR]);
}

#[test]
fn a_pause_skips_runs_and_a_requested_run_moves_none() {
    let (mut broker, entry) = (Broker::default(), every("a", 10 * SECOND));
    let mut leader = broker.start(std::slice::from_ref(&entry), Rules::default(), 0);
    broker.edit(&entry, |record| (record.paused, record.requested) = (true, Some(T0 + 3 * SECOND)));
    broker.turn(&mut leader, 25 * SECOND);
    broker.edit(&entry, |record| record.paused = false);
    broker.turn(&mut leader, 30 * SECOND);
    assert_eq!((broker.dues("a"), broker.record(&entry).missed), (vec![3 * SECOND, 30 * SECOND], 0));
}

#[test]
fn an_imported_last_run_counts_unless_the_broker_has_a_later_one() {
    let mut broker = Broker::default();
    let imported = |ago| Entry { imported: Some((T0 - ago, 7)), ..every("a", HOUR) };
    for (ago, next) in [(50, 10), (55, 10), (20, 40)] {
        broker.start(&[imported(ago * MINUTE)], Rules::default(), 0);
        let record = broker.record(&every("a", HOUR));
        assert_eq!((record.next, record.runs), (Some(T0 + next * MINUTE), 7));
    }
}

#[test]
fn a_ledger_that_is_lost_or_damaged_repeats_and_silences_nothing() {
    let entries = [every("a", 10 * SECOND)];
    let key = format!("entry.{}", entries[0].id("app"));
    for damage in [None, Some("{"), Some("{}"), Some(r#"{"after": -9223372036854775808}"#)] {
        let mut broker = Broker::default();
        let mut leader = broker.start(&entries, Rules::default(), 0);
        broker.turn(&mut leader, 10 * SECOND);
        Change::new(&key, damage.map(str::to_owned)).apply(&mut broker.rows);
        broker.turn(&mut leader, 20 * SECOND);
        assert_eq!(broker.dues("a"), [10 * SECOND, 20 * SECOND], "{damage:?}");
    }
    for (after, next) in [(i64::MAX, 10), (i64::MIN, 10)] {
        let mut broker = Broker::default();
        Record { after, ..Record::default() }.change(&entries[0].id("app")).apply(&mut broker.rows);
        assert_eq!(broker.start(&entries, Rules::default(), 0).next_wake(), T0 + next * SECOND);
    }
}

#[test]
fn a_failed_run_is_missed_and_a_postponed_one_is_not() {
    let (mut broker, entry) = (Broker::default(), every("a", 10 * SECOND));
    let mut leader = broker.start(std::slice::from_ref(&entry), Rules::default(), 0);
    let step = leader.take_due(T0 + 10 * SECOND, 9).remove(0);
    leader.postpone(&step, T0 + 10 * SECOND);
    let again = leader.take_due(leader.next_wake(), 9).remove(0);
    assert_eq!(again.action, step.action);
    let failed = leader.fail(again, "no such exchange");
    broker.commit(&mut leader, failed);
    let Record { runs, missed, error, next, .. } = broker.record(&entry);
    assert_eq!(
        (runs, missed, error.as_deref(), next),
        (0, 1, Some("no such exchange"), Some(T0 + 20 * SECOND))
    );
}

#[test]
fn an_external_schedule_is_asked_with_its_last_run() {
    let entry = Entry { schedule: Schedule::External("solar".to_owned()), ..every("a", 1) };
    let (mut broker, mut leader) =
        (Broker::default(), Timetable::new("app", vec![entry], Rules::default(), T0));
    leader.load(T0);
    let not_due = Ok(Answer { overdue: None, next_in: HOUR });
    let due = Ok(Answer { overdue: Some(SECOND), next_in: MINUTE });
    for (at, last, answer) in
        [(0, 0, not_due.clone()), (5, 0, Err("broken".to_owned())), (10, 0, due), (11, 10, not_due)]
    {
        let now = T0 + at * MINUTE;
        assert_eq!(leader.take_due(now - 1, 9), []);
        assert_eq!(leader.take_due(now, 9).remove(0).action, Action::Ask(T0 + last * MINUTE));
        // A step that is dropped comes again at once.
        leader.answer(0, answer.clone(), now);
        leader.load(now);
        assert_eq!(leader.take_due(now, 9).len(), 1);
        let step = leader.answer(0, answer, now);
        broker.commit(&mut leader, step);
    }
    assert_eq!(broker.dues("a"), [10 * MINUTE - SECOND]);
}

#[test]
fn the_records_of_old_versions_go_after_five_weeks() {
    let mut broker = Broker::default();
    broker.start(&[every("old", HOUR), every("kept", HOUR)], Rules::default(), 0);
    for (days, names) in [(34, &["kept", "old"][..]), (36, &["kept"])] {
        broker.start(&[every("kept", HOUR)], Rules::default(), days * 24 * HOUR);
        assert_eq!(
            Record::all(&broker.rows, |_| true)
                .map(|(_, record)| record.name)
                .collect::<BTreeSet<_>>()
                .into_iter()
                .collect::<Vec<_>>(),
            names
        );
    }
    assert_eq!(broker.rows.len(), 5);
}
