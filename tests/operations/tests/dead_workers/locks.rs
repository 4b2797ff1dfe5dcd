//! The next run of a late task does not meet the lock of its interrupted run.

use celeriac_testkit::{Signal, eventually};

use super::{APP, on_each};
use crate::project::{DEADLINE, Program, Project, stop};

const WAITS: &str = "was held by a dead worker: it runs in";

#[test]
fn a_task_in_rust_runs_at_the_visibility_timeout() {
    let mut project = Project::on_redis(APP);
    let id = project.in_app("print(app.send_task('tasks.sleep', [10]).id)");
    let plain = project.broker.clone();
    project.broker += "?visibility_timeout=60";
    let start = || project.worker(Program::Hello, &["-c", "1", "--without-mingle", "task_acks_late=true"]);
    let killed = start();
    killed.wait_for_line("received", DEADLINE);
    killed.kill();
    let next = start();
    next.wait_for_line(WAITS, DEADLINE);
    project.broker = plain;
    assert!(project.outcome(&id).starts_with("SUCCESS"));
}

#[test]
fn the_task_of_a_silent_worker_waits_too() {
    on_each([Project::on_redis(APP), Project::on_postgres(APP)], |project| {
        let silent = project.worker(Program::Celeriac, &["-c", "1", "celeriac_lost_after=60"]);
        project.in_app("locking.delay('task')");
        project.wait_for_notes("task", 1);
        let next = project.twin("1");
        silent.signal_group(Signal::STOP);
        next.wait_for_line(WAITS, DEADLINE);
        assert_eq!(project.notes("task"), ["began"]);
        silent.kill();
    });
}

#[test]
fn after_a_kill_only_the_part_of_a_chord_runs_before_the_visibility_timeout() {
    on_each([Project::on_redis(APP), Project::on_postgres(APP)], |project| {
        let killed = project.twin("3");
        let body = project.in_app(
            "from celery import group\n\
                 locking.delay('alone'); group([locking.s('member')]).delay()\n\
                 print(chord([late.s('part'), echo.s(1)], echo.s()).delay().id)",
        );
        ["alone", "member", "part"].iter().for_each(|name| drop(project.wait_for_notes(name, 1)));
        killed.kill();
        project.release("part");
        let next = project.twin("3");
        assert_eq!(project.outcome(&body), "SUCCESS list");
        eventually(DEADLINE, "both", || (next.log().matches(WAITS).count() == 2).then_some(()));
        let scheduled = "app.control.inspect(timeout=100, limit=1).scheduled().popitem()[1]";
        assert_eq!(project.in_app(&format!("print(len({scheduled}))")), "2");
        // An orderly return does not end their wait.
        stop(&next);
        let last = project.twin("1");
        eventually(DEADLINE, "both", || (last.log().matches(WAITS).count() == 2).then_some(()));
        assert_eq!([project.notes("alone"), project.notes("member")], [["began"], ["began"]]);
    });
}

#[test]
fn a_sigterm_to_all_processes_runs_the_cleanup_of_a_task_that_runs_again() {
    let project = Project::on_redis(APP).with("CELERIAC_MAX_DELIVERIES", "1");
    let old = project.twin("3");
    let ids = project.in_app("print(*(task.delay(task.name).id for task in (locking, early, late)))");
    let names = ["locking", "early", "late"];
    names.iter().for_each(|name| drop(project.wait_for_notes(name, 1)));
    old.signal(Signal::TERM);
    old.wait_for_line("Warm shutdown", DEADLINE);
    old.signal_group(Signal::TERM);
    eventually(DEADLINE, "the cleanup", || (!project.dir.path().join("locking.lock").exists()).then_some(()));
    names.iter().for_each(|name| project.release(name));
    old.wait(DEADLINE);
    let _new = project.twin("1");
    assert!(ids.split(' ').all(|id| project.outcome(id).starts_with("SUCCESS")));
    let notes = names.map(|name| project.notes(name).join(" "));
    assert_eq!(notes, ["began began ended", "began ended", "began ended"]);
}
