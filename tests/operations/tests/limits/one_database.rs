//! The broker and the limit store share a database.

use celeriac_testkit::Signal;

use super::on_postgres;
use crate::project::{DEADLINE, stop};

#[test]
fn a_revoke_holds_in_the_store_after_a_restart() {
    let project = on_postgres();
    let old = project.limited_worker("old", "1");
    project.send(
        "sync.delay('first', waits=True)
for id in 'by-id', 'by-stamp', 'wanted': sync.s(id).stamp(batch=id).apply_async(task_id=id)",
    );
    project.started(1);
    project.wait_for_store(1, 3);
    old.signal(Signal::TERM);
    old.wait_for_line("Warm shutdown", DEADLINE);
    project.release("first");
    assert!(old.wait(DEADLINE).success(), "{}", old.log());
    project
        .in_app("app.control.revoke('by-id'); app.control.revoke_by_stamped_headers({'batch': 'by-stamp'})");

    let new = project.limited_worker("new", "1");
    let states = "for id in 'by-id', 'by-stamp', 'wanted': outcome(result := app.AsyncResult(id)); print(result.state)";
    assert_eq!(project.in_app(states), "REVOKED\nREVOKED\nSUCCESS");
    assert_eq!(project.started(2), "first wanted");
    stop(&new);
}

#[test]
fn a_worker_that_has_lost_its_permit_sends_no_next_step() {
    let mut project = on_postgres();
    project.backend = project.broker.clone();
    let frozen = project.limited_worker("frozen", "1");
    project.send("(late.s('first', waits=True) | plain.si('next')).apply_async(task_id='last')");
    project.started(1);
    frozen.signal_group(Signal::STOP);
    let other = project.limited_worker("other", "1");
    project.started(2);
    project.release("first");
    assert_eq!(project.in_app("print(outcome(app.AsyncResult('last')))"), "'next'");

    frozen.signal_group(Signal::CONT);
    project.wait_for_notes("ended", 3);
    stop(&frozen);
    assert_eq!(project.in_app("print(outcome(plain.delay('after')))"), "'after'");
    assert_eq!(project.started(4), "first first next after");
    stop(&other);
}

#[test]
fn equal_calls_that_wait_together_run_once() {
    let project = on_postgres();
    project.send(
        "for number in range(3):
    once.apply_async([f'once{number}'], task_id=f'once{number}', countdown=3 if number == 2 else None)
    for _ in range(10): collect.delay()",
    );
    let worker = project.limited_worker("only", "1");
    let outcomes = project.in_app("print(*{outcome(app.AsyncResult(id)) for id in ('once1', 'once2')})");
    assert_eq!(outcomes, "TaskRevokedError('duplicate of once0')");
    project.wait_for_store(0, 0);
    assert_eq!(project.in_app("print(outcome(once.delay('later')))"), "'later'");
    assert_eq!(project.started(2), "once0 later");
    stop(&worker);
}
