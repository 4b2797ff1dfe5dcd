//! Revokes are rows, so they need no running worker.

use celeriac_testkit::eventually;

use super::{APP, sql, wait_for_no_tasks, worker};
use crate::project::{DEADLINE, Program, Project, stop};

/// Sends the command of a Rust program.
fn control(project: &Project, words: &str) {
    let words: Vec<_> = ["control"].into_iter().chain(words.split(' ')).collect();
    let ended = project.run(Program::Hello, &words);
    assert_eq!(ended.stderr.contains("keeps this revoke"), !words.contains(&"-d"), "{ended:?}");
}

fn revoke_without_a_worker(project: &Project, options: &[&str]) {
    project.in_app(
        "send('id', 'stamp', 'stamp-of-one'); send('countdown', countdown=86400)
send('unregistered', task='nobody.has.this')
chord([work.s('part').set(task_id='part')], work.s().set(task_id='body')).delay()",
    );
    control(project, "revoke id countdown unregistered part");
    control(project, "revoke_by_stamped_headers batch=stamp");
    control(project, "-d other@h revoke_by_stamped_headers batch=stamp-of-one");
    let worker = project.worker(Program::Celeriac, &[&["-c", "1", "--without-mingle"], options].concat());
    let states =
        project.in_app("print(ended('id', 'stamp', 'countdown', 'unregistered', 'body', 'stamp-of-one'))");
    assert_eq!(states, "REVOKED REVOKED REVOKED REVOKED FAILURE SUCCESS", "{}", worker.log());
    let mut signalled = project.wait_for_notes("revoked", 5);
    signalled.sort();
    assert_eq!(signalled, ["countdown", "id", "part", "stamp", "unregistered"]);
    wait_for_no_tasks(project);
    stop(&worker);
    assert_eq!(project.notes("work"), ["stamp-of-one"]);
}

#[test]
fn each_pool_discards_flagged_tasks() {
    let waiting = || Project::on_postgres(APP);
    for pool in ["solo", "threads", "gevent", "asyncio"] {
        revoke_without_a_worker(&waiting(), &["-P", pool]);
    }
    revoke_without_a_worker(&waiting().with("OWN_REQUEST", "1"), &[]);
}

#[test]
fn a_worker_in_rust_discards_them_too() {
    let project = Project::on_postgres(APP).with("CELERY_WORKER_REVOKE_EXPIRES", "100000");
    project.in_app("send('known', task='tasks.echo', countdown=86400); send('unknown'); send('wanted', task='tasks.echo')");
    control(&project, "revoke known unknown");
    assert_eq!(
        sql(&project, "SELECT count(*) FROM celeriac.revocation WHERE expires_at > now() + '1 day'"),
        "2"
    );
    let worker = project.worker(Program::Hello, &["--without-mingle"]);
    assert_eq!(project.in_app("print(ended('known', 'unknown', 'wanted'))"), "REVOKED REVOKED SUCCESS");
    wait_for_no_tasks(&project);
    stop(&worker);
}

#[test]
fn a_limited_task_is_discarded_before_it_reaches_the_store() {
    let limited = "limited = app.task(name='limited', concurrency_limit=1)(work.run)";
    let project =
        Project::on_postgres(&format!("{APP}\n{limited}")).with("CELERIAC_LIMITS_URL", "sqlite:limits.db");
    project.in_app("send('revoked', 'wanted', task='limited')");
    control(&project, "revoke revoked");
    let _worker = worker(&project, "one@h");
    assert_eq!(project.in_app("print(ended('revoked', 'wanted'))"), "REVOKED SUCCESS");
}

#[test]
fn an_app_that_undoes_revokes_deletes_their_rows() {
    let project = Project::on_postgres(APP);
    control(&project, "revoke unheard");
    control(&project, "revoke_by_stamped_headers batch=stamp");
    let worker = worker(&project, "one@h");
    let wait_for_keys = |keys: &str| {
        let all = "SELECT string_agg(split_part(key, E'\\n', 1), ' ' ORDER BY key) FROM celeriac.revocation";
        eventually(DEADLINE, keys, || (sql(&project, all) == keys).then_some(()));
    };
    project.in_app("ask('revoke', task_id=['one', 'two']); ask('undo', task_id='one')");
    wait_for_keys("batch two unheard");
    // This revoke may be written before the worker has cleared the others.
    project.in_app("app.control.broadcast('undo'); ask('revoke', task_id='later')");
    wait_for_keys("batch later");
    project.in_app("send('two', 'unheard')");
    assert_eq!(project.wait_for_notes("work", 2), ["two", "unheard"]);
    stop(&worker);
}

#[test]
fn a_revoke_that_the_broker_refuses_is_an_error_and_still_reaches_the_workers() {
    let project = Project::on_postgres(APP);
    let worker = worker(&project, "one@h");
    sql(&project, "ALTER TABLE celeriac.revocation ADD CONSTRAINT broken CHECK (false)");
    let ended = project.run(Program::Hello, &["control", "revoke", "unwanted"]);
    assert!(ended.code != Some(0) && ended.stderr.contains("broken"), "{ended:?}");
    worker.wait_for_line("Tasks flagged as revoked: unwanted", DEADLINE);
}

#[test]
fn ids_stamps_and_countdowns_are_revoked_without_a_worker() {
    revoke_without_a_worker(&Project::on_postgres(APP), &[]);
}
