//! An outage of the result store, and the memory of failed tasks.

use celeriac_testkit::{Redis, eventually};

use super::APP;
use crate::health::monitored::{Language, Monitored};
use crate::project::{DEADLINE, Program, Project, stop};

#[test]
fn tasks_run_during_an_outage_and_their_results_follow() {
    let store = Redis::start();
    let mut project = Project::on_rabbitmq(APP);
    project.backend = store.url(0);
    let worker = Monitored::start(&project, Language::Python, &["-c", "2"]);
    project.in_app("early.apply_async(['running'], task_id='running')");
    project.wait_for_notes("running", 1);
    store.kill();
    ["running", "0", "1", "2"].into_iter().for_each(|name| project.release(name));
    project.in_app("for name in '012': send_without_store('limited', name)");
    worker.wait_for("/readyz", 503, "the result store is unreachable");
    ["0", "1", "2"].into_iter().for_each(|name| drop(project.wait_for_notes(name, 2)));
    store.restart();
    assert_eq!(project.in_app("print({outcome(id) for id in ['running', *'012']})"), "{'SUCCESS str'}");
    worker.wait_for("/readyz", 200, "ok");
    stop(&worker.process);
    assert_eq!(project.notes("running"), ["began", "ended"]);
}

#[test]
fn a_chord_outlasts_an_outage_and_a_shutdown_does_not_wait_for_one() {
    for pool in ["prefork", "threads", "gevent"] {
        let store = Redis::start();
        let mut project = Project::on_rabbitmq(APP);
        project.backend = store.url(0);
        let worker = project.worker(Program::Celeriac, &["-P", pool, "-c", "2", "--without-mingle"]);
        project.in_app("chord([early.s('part'), late.s('part')], echo.s().set(task_id='body')).delay()");
        project.wait_for_notes("part", 2);
        store.stop();
        project.release("part");
        eventually(DEADLINE, "both", || (worker.log().matches("succeeded in").count() == 2).then_some(()));
        store.restart();
        assert_eq!(project.outcome("body"), "SUCCESS list");
        store.stop();
        project.in_app("send_without_store('echo', 'last')");
        worker.wait_for_line("echo[last] succeeded", DEADLINE);
        stop(&worker);
        assert!(worker.log().contains("before it can write the result of echo[last]"), "{}", worker.log());
    }
}

#[test]
fn a_chord_whose_body_is_sent_does_not_fail_with_the_store() {
    let project = Project::on_rabbitmq(APP);
    let _worker = project.twin("1");
    project.release("body");
    project.in_app("chord([echo.s(), last_part.s()], early.si('body').on_error(errback.s('body'))).delay()");
    assert_eq!(project.wait_for_notes("body", 2), ["began", "ended"]);
}

#[test]
fn failed_tasks_release_their_variables() {
    let project = Project::on_rabbitmq(APP);
    let _worker = project.twin("1");
    let growth = project.in_app(
        "before = resident.delay().get(timeout=100)\n\
         for _ in range(4): fail_large.delay()\n\
         print(resident.delay().get(timeout=100) - before)",
    );
    assert!(growth.parse::<i64>().unwrap() < 25, "{growth} MiB");
}

mod ci {
    use super::*;

    #[test]
    fn a_worker_in_rust_is_not_ready_while_results_wait() {
        let store = Redis::start();
        let mut project = Project::on_rabbitmq(APP);
        project.backend = store.url(0);
        let worker = Monitored::start(&project, Language::Rust, &[]);
        store.kill();
        project.in_app("send_without_store('tasks.echo', 'task')");
        worker.wait_for("/readyz", 503, "the result store is unreachable");
        store.restart();
        assert_eq!(project.outcome("task"), "SUCCESS str");
        worker.wait_for("/readyz", 200, "ok");
    }
}
