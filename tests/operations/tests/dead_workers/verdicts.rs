//! The early-acknowledged tasks of a dead worker fail, and those of a living one do not.

use celeriac_testkit::{Signal, eventually};

use super::{APP, on_each_broker, on_each_server, wait_for_records, watch_for};
use crate::project::{DEADLINE, Program, Project, end, output, stop};

const LOST: &str = "FAILURE WorkerLostError";

#[test]
fn the_next_worker_fails_the_tasks_of_a_killed_one_and_their_workflows() {
    on_each_broker(|project| {
        // Only a certain death counts.
        let project = project.with("CELERIAC_LOST_AFTER", "0");
        let killed = project.twin("3");
        project.in_app("send_workflows()");
        wait_for_records(&killed, 3);
        killed.kill();
        let next = project.twin("1");
        let outcomes = project.in_app("print([outcome(id) for id in ('alone', 'first', 'chain', 'chord')])");
        assert_eq!(outcomes, format!("['{LOST}', '{LOST}', '{LOST}', 'FAILURE ChordError']"));
        project.wait_for_notes("alone", 2);
        stop(&next);
        assert_eq!(project.notes("alone"), ["began", "WorkerLostError"]);
        assert_eq!(project.notes("chord"), ["began", "ChordError"]);
        // The one with large arguments is not kept: a retry would lack them.
        let kept = output(&project.line(Program::Celeriac, "failed list"));
        assert!(kept.matches("WorkerLostError").count() == 2 && kept.contains("first"), "{kept}");
    });
}

#[test]
fn with_celery_5_7_a_call_that_asks_for_an_ignored_result_gets_the_failure() {
    let project = Project::on_redis(APP);
    if !project.has_celery_5_7() {
        return celeriac_testkit::skip("needs Celery 5.7");
    }
    let killed = project.twin("1");
    let id = project.in_app("print(quiet.apply_async(['task'], ignore_result=False).id)");
    wait_for_records(&killed, 1);
    killed.kill();
    let line = project.twin("1").wait_for_line(&format!("[{id}] is "), DEADLINE);
    assert!(line.contains("is lost"), "{line}");
}

#[test]
fn silence_fails_a_task_and_a_worker_that_returns_stores_its_result() {
    on_each_server(|project| {
        let project = project.with("CELERIAC_LOST_AFTER", "8");
        let frozen = project.twin("1");
        project.in_app("early.apply_async(['task'], task_id='task', link_error=errback.s('task'))");
        wait_for_records(&frozen, 1);
        let other = project.twin("1");
        frozen.signal_group(Signal::STOP);
        assert_eq!(project.outcome("task"), LOST);
        project.wait_for_notes("task", 2);
        frozen.signal_group(Signal::CONT);
        project.release("task");
        frozen.wait_for_line("succeeded in", DEADLINE);
        [&frozen, &other].into_iter().for_each(stop);
        assert_eq!(project.outcome("task"), "SUCCESS str");
        assert_eq!(project.notes("task"), ["began", "WorkerLostError", "ended"]);
    });
}

#[test]
fn reconnects_and_a_warm_shutdown_fail_no_task() {
    on_each_server(|project| {
        let mut project =
            project.with("CELERIAC_LOST_AFTER", "15").with("CELERIAC_FAIL_UNKNOWN_OUTCOMES", "true");
        let (worker, proxy) = project.twin_behind_proxy("1");
        // No stored result shows that it has ended.
        project.in_app("quiet.apply_async(['task'], link_error=errback.s('task'))");
        wait_for_records(&worker, 1);
        let other = project.twin("1");
        proxy.cut();
        wait_for_records(&worker, 2);
        worker.signal(Signal::TERM);
        worker.wait_for_line("Warm shutdown", DEADLINE);
        proxy.cut();
        watch_for(20);
        project.release("task");
        assert!(worker.wait(DEADLINE).success());
        watch_for(8);
        stop(&other);
        assert_eq!(project.notes("task"), ["began", "ended"], "{}", other.log());
    });
}

#[test]
fn a_final_result_stays() {
    let project = Project::on_rabbitmq(APP);
    let killed = project.twin("1");
    project.in_app("early.apply_async(['task'], task_id='task', link_error=errback.s('task'))");
    wait_for_records(&killed, 1);
    killed.kill();
    project.in_app("app.backend.mark_as_failure('task', KeyError())");
    let next = project.twin("1");
    next.wait_for_line("had ended before its worker did", DEADLINE);
    assert_eq!(
        (project.outcome("task"), project.notes("task")),
        ("FAILURE KeyError".into(), vec!["began".into()])
    );
}

#[test]
fn errbacks_and_bodies_that_may_have_been_sent_are_not_sent_again() {
    let project = Project::on_rabbitmq(APP);
    let killed = project.twin("2");
    project.in_app(
        "early.apply_async(['task'], task_id='task', link_error=errback.s('task'))\n\
         chord([early.s('part').set(task_id='part')], step.si(1)).delay()",
    );
    wait_for_records(&killed, 2);
    killed.kill();
    project.in_app(
        "from celery.exceptions import WorkerLostError\n\
         app.backend.mark_as_failure('task', WorkerLostError('Worker exited prematurely: twin@box is gone.'))\n\
         app.backend.mark_as_done('part', 1)",
    );
    let next = project.twin("1");
    for id in ["task", "part"] {
        next.wait_for_line(&format!("Task early[{id}]"), DEADLINE);
    }
    project.in_app("step.delay(2).get(timeout=100)");
    assert_eq!([project.notes("task"), project.notes("steps")], [["began"], ["2"]]);
}

#[test]
fn a_cold_shutdown_and_the_death_of_the_main_process_leave_no_task_open() {
    let project = Project::on_rabbitmq(APP).with("CELERIAC_LOST_AFTER", "0");
    for (name, signal) in [("cold", Signal::QUIT), ("main", Signal::KILL)] {
        let worker = project.twin("1");
        project.in_app(&format!("early.apply_async([{name:?}], task_id={name:?})"));
        project.wait_for_notes(name, 1);
        end(&worker, &[signal]);
    }
    let next = project.twin("1");
    assert_eq!([project.outcome("cold"), project.outcome("main")], [LOST; 2]);
    stop(&next);
}

mod ci {
    use super::*;

    #[test]
    fn a_worker_in_rust_fails_the_tasks_and_the_chord_of_a_killed_one() {
        let project = Project::on_redis(APP);
        let start = || project.worker(Program::Hello, &["-c", "2", "-l", "debug", "--without-mingle"]);
        let killed = start();
        project.in_app(
            "part = app.signature('tasks.sleep', [600], task_id='part').on_error(app.signature('tasks.echo', task_id='told'))\n\
             chord([part], app.signature('tasks.echo', task_id='body')).delay()",
        );
        wait_for_records(&killed, 1);
        killed.kill();
        let next = start();
        let outcomes = ["part", "body", "told"].map(|id| project.outcome(id));
        assert_eq!(outcomes, [LOST, "FAILURE ChordError", "SUCCESS str"]);
        eventually(DEADLINE, "its log line", || {
            next.log().contains("tasks.sleep[part] is lost").then_some(())
        });
    }
}

#[test]
fn no_verdict_fails_a_task_whose_retry_waits_in_a_queue() {
    let project = Project::on_redis(APP);
    let first = project.twin("1");
    let id = project.in_app("print(resuming.apply_async(['task'], link_error=errback.s('task')).id)");
    wait_for_records(&first, 1);
    first.signal(Signal::QUIT);
    first.wait(DEADLINE);
    assert_eq!(crate::project::redis_cli(&project.broker, &["LLEN", "celery"]), "1");
    let judge = project.worker(Program::Celeriac, &["-c", "1", "-Q", "other", "--without-mingle"]);
    watch_for(25);
    project.release("task");
    project.in_app("app.control.add_consumer('celery', reply=True, limit=1, timeout=100)");
    judge.wait_for_line(&format!("resuming[{id}] succeeded"), DEADLINE);
    assert_eq!(project.notes("task"), ["began", "began", "ended"]);
}

/// Celery's pool does not announce a retry, so the judge has to look at the queue.
#[test]
fn neither_does_one_with_the_app_s_own_request_class() {
    let task = r#"
from celery.worker.request import Request

@app.task(name='own', bind=True, Request=type('Own', (Request,), {}))
def own(self):
    if not self.request.retries:
        hold('task')
        self.retry(countdown=0, throw=False)
        hold('after')
"#;
    let project = Project::on_redis(&format!("{APP}{task}")).with("CELERIAC_LOST_AFTER", "0");
    let first = project.twin("1");
    let id = project.in_app("print(own.apply_async(link_error=errback.s('task')).id)");
    wait_for_records(&first, 1);
    project.in_app("app.control.cancel_consumer('celery', reply=True, limit=1, timeout=100)");
    project.release("task");
    project.wait_for_notes("after", 1);
    first.kill();
    let judge = project.worker(Program::Celeriac, &["-c", "1", "-Q", "other", "--without-mingle"]);
    watch_for(25);
    project.in_app("app.control.add_consumer('celery', reply=True, limit=1, timeout=100)");
    judge.wait_for_line(&format!("own[{id}] succeeded"), DEADLINE);
    assert_eq!(project.notes("task"), ["began", "ended"]);
}
