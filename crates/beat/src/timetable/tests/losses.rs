//! A broker that loses data, and a clock that is set back.

use super::*;

#[test]
fn a_standby_restores_the_whole_ledger_whoever_leads() {
    let entries = [hourly(), every("paused", HOUR), every("daily", 24 * HOUR)];
    for has_new_leader in [false, true] {
        let mut broker = Broker::default();
        broker.start(&[every("of another version", HOUR)], Rules::default(), 0);
        let mut leader = broker.start(&entries, Rules::default(), 0);
        let mut standby = Timetable::new("app", entries.to_vec(), Rules::default(), T0);
        broker.edit(&entries[1], |record| record.paused = true);
        broker.turn(&mut leader, HOUR);
        broker.follow(&mut standby, HOUR + SECOND);
        let before = std::mem::take(&mut broker.rows);
        if has_new_leader {
            broker.start(&entries, Rules::default(), HOUR + MINUTE);
        }
        broker.follow(&mut standby, HOUR + MINUTE);
        let records = |rows| Record::all(rows, |_| true).collect::<Vec<_>>();
        assert_eq!(records(&broker.rows), records(&before));
        let is_waiting = |at| standby.backup.recovers_until(T0 + at).is_some();
        assert!(is_waiting(HOUR + MINUTE + SECOND) && !is_waiting(2 * HOUR));
        broker.turn(&mut standby, 2 * HOUR);
        assert_eq!((broker.dues("hourly"), broker.sent.len()), (vec![HOUR, 2 * HOUR], 2));
    }
}

#[test]
fn an_old_copy_undoes_nothing() {
    let (mut broker, entries) = (Broker::default(), [hourly()]);
    let mut former = broker.start(&entries, Rules::default(), 0);
    broker.edit(&entries[0], |record| record.paused = true);
    broker.turn(&mut former, MINUTE);
    broker.edit(&entries[0], |record| record.paused = false);
    broker.start(&entries, Rules::default(), HOUR);
    assert_eq!(former.backup.restore(&broker.rows, T0 + HOUR), []);
    // Not after a loss either, from which another instance has restored the ledger.
    broker.edit(&entries[0], |record| record.switched = Some(T0 + 2 * MINUTE));
    broker.rows.remove(crate::rows::EPOCH);
    assert_eq!(former.backup.restore(&broker.rows, T0 + HOUR), []);
}

#[test]
fn a_clock_that_is_set_back_stops_nothing_and_repeats_no_hourly_run() {
    for (back, hourly_runs) in [(8 * HOUR, 2), (10 * MINUTE, 1)] {
        let (mut broker, entries) = (Broker::default(), [every("a", 2 * SECOND), hourly()]);
        let mut leader = broker.start(&entries, skipping(), 9 * HOUR - 2 * SECOND);
        broker.turn(&mut leader, 9 * HOUR);
        let now = 9 * HOUR - back;
        assert!(!leader.is_outdated(T0 + 9 * HOUR) && leader.is_outdated(T0 + now));
        broker.turn(&mut leader, now);
        broker.turn(&mut leader, now + 2 * SECOND + 300);
        assert_eq!(broker.dues("a"), [9 * HOUR, now + 2 * SECOND]);
        broker.turn(&mut leader, now + back.min(HOUR));
        assert_eq!(broker.dues("hourly").len(), hourly_runs);
    }
}
