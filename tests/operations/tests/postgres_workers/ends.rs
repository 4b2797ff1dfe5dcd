//! With the results in the broker's database, the end of a Python task is one commit.

use celeriac_testkit::eventually;

use super::{sql, worker};
use crate::project::{DEADLINE, Program, Project, stop};

const APP: &str = include_str!("../apps/postgres_ends.py");
/// Notes which transaction sends, acknowledges and stores what.
const JOURNAL: &str = "
    CREATE TABLE public.journal (what text, transaction xid8 DEFAULT pg_current_xact_id());
    CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
        INSERT INTO public.journal VALUES (CASE WHEN TG_OP = 'DELETE' THEN 'ack ' || (to_jsonb(OLD) ->> 'task_id')
            WHEN TG_TABLE_NAME = 'message' THEN 'send ' || (to_jsonb(NEW) ->> 'task_id')
            ELSE (to_jsonb(NEW) ->> 'state') || ' ' || (to_jsonb(NEW) ->> 'id') END);
        RETURN NULL;
    END $$;
    CREATE TRIGGER note AFTER INSERT OR DELETE ON celeriac.message FOR EACH ROW EXECUTE FUNCTION note();
    CREATE TRIGGER note AFTER INSERT OR UPDATE OF state ON celeriac.result FOR EACH ROW EXECUTE FUNCTION note()";

fn project() -> Project {
    let mut project = Project::on_postgres(APP);
    project.backend = project.broker.clone();
    project.in_app("app.AsyncResult('installs').state");
    sql(&project, JOURNAL);
    project
}

fn wait_for(project: &Project, query: &str, expected: &str) {
    eventually(DEADLINE, query, || (sql(project, query) == expected).then_some(()));
}

/// All that the last transaction with this entry has done.
fn commit_with(project: &Project, entry: &str) -> String {
    let query = format!(
        "SELECT string_agg(what, ', ' ORDER BY what) FROM journal
         WHERE transaction = (SELECT transaction FROM journal WHERE what = '{entry}' ORDER BY 1 DESC LIMIT 1)"
    );
    eventually(DEADLINE, entry, || Some(sql(project, &query)).filter(|entries| !entries.is_empty()))
}

fn each_kind_of_end_is_one_commit(pool: &str) {
    let project = project();
    let worker = project.worker(Program::Celeriac, &["-c", "1", "-P", pool]);
    let end = |call: &str, entry: &str| {
        project.in_app(call);
        commit_with(&project, entry)
    };
    let chain = "(echo.s(1).set(task_id='a', link=parked('link')) | parked('b')).delay()";
    assert_eq!(end(chain, "SUCCESS a"), "SUCCESS a, ack a, send b, send link");
    let large = "(echo.s('x' * 100_000).set(task_id='c') | parked('d')).delay()";
    assert_eq!(end(large, "SUCCESS c"), "SUCCESS c, ack c, send d");
    let chord = "chord([echo.s(1).set(task_id='e'), echo.s(2).set(task_id='f')])(parked('body'))";
    assert_eq!(end(chord, "SUCCESS f"), "SUCCESS f, ack f, send body");
    assert_eq!(end("again.apply_async(task_id='g')", "RETRY g"), "RETRY g, ack g, send g");
    let failure =
        "(fail.s().set(task_id='h', link_error=[inline.s(), parked('errback')]) | parked('i')).delay()";
    assert_eq!(end(failure, "FAILURE h"), "FAILURE h, FAILURE i, send errback");
    assert_eq!(project.wait_for_notes("inline", 1), ["FAILURE"]);
    let failed_chord = "chord([fail.s().set(task_id='j')])(parked('k'))";
    assert_eq!(end(failed_chord, "FAILURE j"), "FAILURE j, FAILURE k");
    stop(&worker);
    assert_eq!(sql(&project, "SELECT count(*) FROM celeriac.message WHERE queue = 'celery'"), "0");
}

#[test]
fn the_other_pools_commit_their_ends_too() {
    ["threads", "solo", "gevent", "asyncio"].into_iter().for_each(each_kind_of_end_is_one_commit);
}

#[test]
fn an_early_task_shows_as_running_and_its_end_is_one_commit() {
    let project = project().with("EARLY", "1");
    let worker = worker(&project, "one@h");
    project
        .in_app("(gated.s('a').set(task_id='a') | parked('b')).delay(); echo.apply_async([1], task_id='c')");
    project.wait_for_notes("a", 1);
    wait_for(&project, "SELECT status, worker FROM celeriac.task WHERE id = 'a'", "running|one@h");
    assert_eq!(sql(&project, "SELECT status FROM celeriac.task WHERE id = 'c'"), "waiting");
    project.release("a");
    assert!(commit_with(&project, "SUCCESS a").contains("send b"));
    stop(&worker);
    assert_eq!(sql(&project, "SELECT count(*) FROM celeriac.run"), "0");
}

#[test]
fn a_call_by_the_tasks_own_code_is_sent_at_once() {
    let project = project();
    let _worker = worker(&project, "one@h");
    project.in_app("sender.apply_async(task_id='parent')");
    assert_eq!(commit_with(&project, "send own"), "send own");
    wait_for(&project, "SELECT status FROM celeriac.task WHERE id = 'parent'", "running");
}

#[test]
fn a_hook_finds_the_result_and_a_kill_during_it_doubles_no_step() {
    let project = project();
    let first = worker(&project, "one@h");
    // Only with a random id can a stored success skip a step.
    let id = "0b0e7ad2-5d1c-4c0a-9a3e-6f1f4b7c2d10";
    project.in_app(&format!("(hooked.s().set(task_id='{id}', link=parked('link')) | parked('b')).delay()"));
    assert_eq!(project.wait_for_notes("hook", 1), ["SUCCESS"]);
    first.kill();
    sql(&project, "UPDATE celeriac.message SET owner = NULL, is_redelivered = true WHERE owner IS NOT NULL");
    project.release("hook");
    let second = worker(&project, "two@h");
    let ack = format!("ack {id}");
    assert_eq!(commit_with(&project, &ack), ack);
    assert_eq!(project.notes("hook").len(), 2);
    assert_eq!(sql(&project, "SELECT count(*) FROM journal WHERE what IN ('send b', 'send link')"), "2");
    stop(&second);
}

#[test]
fn a_step_that_can_never_be_sent_fails_its_task() {
    let project = project();
    let worker = worker(&project, "one@h");
    let nowhere = "echo.s().set(exchange='missing', routing_key='x', declare=[])";
    for (id, value) in [("small", "1"), ("large", "'x' * 100_000")] {
        project.in_app(&format!("echo.apply_async([{value}], task_id='{id}', link={nowhere})"));
        let query =
            format!("SELECT state, error LIKE '%no exchange missing%' FROM celeriac.task WHERE id = '{id}'");
        wait_for(&project, &query, "FAILURE|t");
    }
    stop(&worker);
}

#[test]
fn a_replacement_is_sent_once_although_its_task_runs_again() {
    let project = project();
    let keep = "
        CREATE FUNCTION keep() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END';
        CREATE TRIGGER keep BEFORE DELETE ON celeriac.message FOR EACH ROW
            WHEN (OLD.task_id = 'a' AND NOT OLD.is_redelivered) EXECUTE FUNCTION keep()";
    sql(&project, keep);
    let worker = worker(&project, "one@h");
    project.in_app("swap.apply_async(task_id='a')");
    let copies = "SELECT count(*) FROM celeriac.message WHERE task_id = 'a' AND queue = 'parked'";
    wait_for(&project, copies, "1");
    stop(&worker);
    let worker = super::worker(&project, "two@h");
    commit_with(&project, "ack a");
    assert_eq!(sql(&project, copies), "1");
    stop(&worker);
}

mod ci {
    use super::*;

    #[test]
    fn the_end_of_a_task_is_one_commit() {
        each_kind_of_end_is_one_commit("prefork");
    }

    #[test]
    fn a_worker_that_has_lost_its_task_changes_nothing() {
        let project = project();
        let worker = worker(&project, "one@h");
        project.in_app("(gated.s('a').set(task_id='a') | parked('b')).delay()");
        project.wait_for_notes("a", 1);
        sql(&project, "UPDATE celeriac.message SET owner = 1 WHERE task_id = 'a'");
        project.release("a");
        worker.wait_for_line("its outcome is dropped", DEADLINE);
        stop(&worker);
        assert_eq!(sql(&project, "SELECT string_agg(what, ', ') FROM journal"), "send a");
    }
}
