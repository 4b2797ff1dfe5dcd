//! An early task that has only just started ends too when its worker dies, and one that has just ended stays so.

use celeriac_testkit::{Signal, eventually};

use super::{APP, on_each_broker, on_each_server};
use crate::project::{DEADLINE, Program, Project, stop};

const LOST: &str = "FAILURE WorkerLostError";

/// The task sends this signal to its whole worker before it does anything else.
fn fails_with_its_chord(project: &Project, signal: &str) {
    let lost = project.twin("1");
    project.in_app(&format!(
        "chord([fatal.s({signal:?}).set(task_id='part')], echo.s().set(task_id='body')).delay()"
    ));
    project.wait_for_notes("fatal", 1);
    let next = project.twin("1");
    assert_eq!([project.outcome("part"), project.outcome("body")], [LOST, "FAILURE ChordError"]);
    stop(&next);
    lost.kill();
    assert_eq!(project.notes("fatal").len(), 1);
}

#[test]
fn a_task_that_kills_its_worker_at_once_fails_on_each_broker() {
    on_each_broker(|project| fails_with_its_chord(&project, "SIGKILL"));
}

#[test]
fn so_does_one_whose_worker_is_never_heard_again() {
    on_each_server(|project| fails_with_its_chord(&project.with("CELERIAC_LOST_AFTER", "5"), "SIGSTOP"));
}

#[test]
fn a_kill_amid_short_tasks_ends_them_all_and_fails_only_those_that_run() {
    on_each_broker(|project| {
        project.in_app("send_brief(300)");
        let killed = project.twin("4");
        project.wait_for_notes("brief", 100);
        killed.signal_group(Signal::KILL);
        let next = project.twin("4");
        let outcomes = project.in_app("for id in Path('ids').read_text().split(): print(outcome(id))");
        let lost = outcomes.matches(LOST).count();
        eventually(DEADLINE, "the errbacks", || (project.notes("errbacks").len() >= lost).then_some(()));
        stop(&next);
        assert!(lost <= 4 && lost + outcomes.matches("SUCCESS").count() == 300, "{outcomes}");
        assert_eq!(project.notes("errbacks").len(), lost);
        assert!(!next.log().contains("is unknown"), "{}", next.log());
    });
}

#[test]
fn one_without_a_result_gets_no_errback_even_if_the_app_asks_for_verdicts() {
    let project = Project::on_redis(APP).with("CELERIAC_FAIL_UNKNOWN_OUTCOMES", "true");
    let killed = project.twin("1");
    project.in_app("fatal.apply_async(['SIGKILL'], ignore_result=True, link_error=errback.s('fatal'))");
    killed.wait(DEADLINE);
    project.twin("1").wait_for_line("is unknown", DEADLINE);
    assert_eq!(project.notes("fatal").len(), 1);
}

#[test]
fn one_whose_replacement_waits_in_the_queue_does_not_fail() {
    let project = Project::on_redis(APP);
    let killed =
        project.worker(Program::Celeriac, &["-c", "1", "--without-mingle", "--prefetch-multiplier=1"]);
    let id = project.in_app("print(replaced.apply_async(link_error=errback.s('task')).id)");
    killed.wait(DEADLINE);
    let judge = project.worker(Program::Celeriac, &["-c", "1", "-Q", "other", "--without-mingle"]);
    let verdict = judge.wait_for_line(&format!("replaced[{id}]"), DEADLINE);
    assert!(verdict.contains("does not fail"), "{verdict}");
    project.in_app("app.control.add_consumer('celery')");
    assert_eq!(project.outcome(&id), "SUCCESS str");
}

#[test]
fn a_task_that_kills_its_worker_at_once_fails() {
    fails_with_its_chord(&Project::on_redis(APP), "SIGKILL");
}
