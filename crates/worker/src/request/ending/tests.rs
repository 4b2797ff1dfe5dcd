//! The rules of `docs/reference/guarantees.md`, as tables.

use super::AckMode::{Early, Late, LateUnlessFailed, Postponed};
use super::Outcome::*;
use super::Settlement::{Ack, AckNow, Reject, Requeue};
use super::*;

#[test]
fn what_an_outcome_does_to_the_message() {
    let any = &[Early, Postponed, Late, LateUnlessFailed][..];
    let at_end = &[Postponed, Late, LateUnlessFailed][..];
    let late = &[Late, LateUnlessFailed][..];
    let not_postponed = &[Early, Late, LateUnlessFailed][..];
    #[rustfmt::skip]
    let table = [
        // outcome                    acknowledged         its message    monitors get
        (Succeeded,                   &[Early][..],        None,          "task-succeeded"),
        (Succeeded,                   at_end,              Some(Ack),     "task-succeeded"),
        (Retried,                     &[Early],            None,          "task-retried"),
        (Retried,                     at_end,              Some(Ack),     "task-retried"),
        (Untraced { is_first: true }, &[Early, Postponed], Some(Ack),     ""),
        (Failed,                      &[Early],            None,          "task-failed"),
        (Failed,                      &[Postponed, Late],  Some(Ack),     "task-failed"),
        (Failed,                      &[LateUnlessFailed], Some(Reject),  "task-rejected task-failed"),
        (TimedOut,                    &[Early],            None,          "task-failed"),
        (TimedOut,                    &[Postponed, Late],  Some(Ack),     "task-failed"),
        (Unrunnable,                  any,                 Some(Reject),  "task-rejected task-failed"),
        (Rejected { requeue: false }, not_postponed,       Some(Reject),  "task-rejected"),
        (Rejected { requeue: false }, &[Postponed],        Some(Ack),     ""),
        (Rejected { requeue: true },  &[Postponed],        Some(Ack),     ""),
        (Ignored,                     any,                 Some(Ack),     ""),
        (Revoked,                     any,                 Some(Ack),     ""),
        (Unfit,                       any,                 Some(Ack),     ""),
        (Untraced { is_first: false }, any,                Some(Ack),     ""),
        (Superseded,                  any,                 Some(Ack),     ""),
        (HandedOver,                  any,                 Some(AckNow),  ""),
        (Unreadable,                  any,                 Some(Reject),  ""),
        (Invalid,                     any,                 Some(Reject),  "task-rejected"),
        (DecidedByCelery(Ack),        any,                 Some(Ack),     ""),
        // An early task that has started is acknowledged already: nothing is requeued or reported, and it runs once.
        (Rejected { requeue: true },  &[Early],            Some(Requeue), "task-rejected"),
        // These run again.
        (TimedOut,                    &[LateUnlessFailed], Some(Requeue), "task-rejected"),
        (Unstored,                    at_end,              Some(Requeue), "task-rejected"),
        (Rejected { requeue: true },  late,                Some(Requeue), "task-rejected"),
        (Untraced { is_first: true }, late,                Some(Requeue), ""),
        (HandedOverWithoutCopy,       at_end,              Some(Settlement::PutBack), ""),
        (DecidedByCelery(Requeue),    at_end,              Some(Requeue), ""),
    ];
    for (outcome, modes, settlement, events) in table {
        for mode in modes {
            let ending = ending(outcome, *mode);
            let mut sent = Vec::from_iter(ending.reports_rejection.then_some("task-rejected"));
            sent.extend(ending.event);
            assert_eq!((ending.settlement, &*sent.join(" ")), (settlement, events), "{outcome:?}, {mode:?}");
        }
    }
}

#[test]
fn what_a_lost_acknowledgement_does() {
    let succeeded = FirstRun {
        may_be_spoiled: false,
        has_failed: false,
        may_have_sent: true,
        is_recognizable: true,
        is_from_store: false,
    };
    let sent_nothing = FirstRun { may_have_sent: false, ..succeeded };
    let failed = FirstRun { has_failed: true, ..succeeded };
    let unconfirmed = FirstRun { may_be_spoiled: true, ..failed };
    let has_chosen_id = FirstRun { is_recognizable: false, ..succeeded };
    let has_limits = FirstRun { is_from_store: true, ..failed };

    let breaks_after_end = ConnectionState {
        is_lost: false,
        was_lost_before_ack: false,
        has_timed_out: false,
        may_roll_back: false,
    };
    let breaks_after_ack = ConnectionState { is_lost: true, ..breaks_after_end };
    let breaks_before_ack = ConnectionState { was_lost_before_ack: true, ..breaks_after_ack };
    let consumer_timeout = ConnectionState { has_timed_out: true, ..breaks_before_ack };
    let redis_during_run = ConnectionState { may_roll_back: true, ..breaks_before_ack };
    let redis_after_end = ConnectionState { may_roll_back: true, ..breaks_after_end };

    let not_remembered =
        Redelivery { rerun_reason: None, enters_history: false, is_recorded_as_finished: false };
    let runs_again = Redelivery { rerun_reason: Some(RerunReason::Failure), ..not_remembered };
    let always_runs_again = Redelivery { rerun_reason: Some(RerunReason::Outcome), ..not_remembered };
    let runs_after_rollback = Redelivery { rerun_reason: Some(RerunReason::Rollback), ..not_remembered };
    let skipped_here = Redelivery { enters_history: true, ..not_remembered };
    let skipped_everywhere = Redelivery { is_recorded_as_finished: true, ..skipped_here };

    #[rustfmt::skip]
    let table = [
        // failure          task   first run      second delivery
        (breaks_after_ack,  Early, succeeded,     skipped_here),
        (breaks_before_ack, Early, succeeded,     skipped_here),
        (breaks_after_ack,  Early, failed,        runs_again),
        (breaks_after_end,  Late,  succeeded,     skipped_here),
        (breaks_after_ack,  Late,  succeeded,     skipped_here),
        (breaks_before_ack, Late,  succeeded,     skipped_everywhere),
        (breaks_before_ack, Late,  failed,        runs_again),
        (breaks_before_ack, Late,  has_chosen_id, not_remembered),
        (breaks_after_end,  Late,  has_limits,    not_remembered),
        (consumer_timeout,  Late,  failed,        skipped_everywhere),
        (consumer_timeout,  Early, failed,        runs_again),
        (redis_during_run,  Late,  sent_nothing,  skipped_everywhere),
        (redis_during_run,  Late,  succeeded,     runs_after_rollback),
        (redis_during_run,  Late,  failed,        runs_again),
        (redis_during_run,  Late,  unconfirmed,   always_runs_again),
        (redis_after_end,   Early, sent_nothing,  runs_after_rollback),
    ];
    for (connection, mode, run, expected) in table {
        assert_eq!(redelivery(run, mode, connection), expected, "{connection:?}, {mode:?}, {run:?}");
    }
}
