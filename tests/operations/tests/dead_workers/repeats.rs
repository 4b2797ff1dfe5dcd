//! What is delivered again does not run more often than it has to.

use celeriac_testkit::{Process, RabbitMq, Signal, eventually, redis};

use super::{APP, wait_for_records};
use crate::project::{DEADLINE, Program, Project, stop};

#[test]
fn a_task_that_outlasts_the_consumer_timeout_runs_once() {
    // Since RabbitMQ 4.3 only quorum queues have one, which `command_line/python/prefetch.rs` tests.
    if std::env::var("CELERIAC_TEST_RABBITMQ").as_deref() == Ok("4") {
        return;
    }
    let rabbitmq = RabbitMq::start_configured("consumer_timeout = 4000\n");
    rabbitmq.ctl(&["eval", "application:set_env(rabbit, channel_tick_interval, 500)."]);
    let project = Project::at(APP, rabbitmq.url(), redis().fresh_url());
    let options = ["-c", "1", "-l", "debug", "--without-gossip", "--without-mingle"];
    let first = project.worker(Program::Celeriac, &options);
    project.in_app("late.delay('task')");
    wait_for_records(&first, 1);
    let second = project.worker(Program::Celeriac, &options);
    // The first one then cannot get the message again.
    first.signal(Signal::TERM);
    second.wait_for_line("it waits while another worker may run it", DEADLINE);
    project.release("task");
    second.wait_for_line("it has run on another worker", DEADLINE);
    stop(&second);
    assert_eq!(project.notes("task"), ["began", "ended"]);
}

#[test]
fn a_countdown_that_outlasts_the_consumer_timeout_runs_once() {
    if std::env::var("CELERIAC_TEST_RABBITMQ").as_deref() == Ok("4") {
        return;
    }
    let rabbitmq = RabbitMq::start_configured("consumer_timeout = 4000\n");
    rabbitmq.ctl(&["eval", "application:set_env(rabbit, channel_tick_interval, 500)."]);
    let project = Project::at(APP, rabbitmq.url(), redis().fresh_url());
    let worker = project.worker(Program::Celeriac, &["-c", "1", "--without-gossip", "--without-mingle"]);
    project.in_app("step.apply_async([1], countdown=15, expires=3000); step.apply_async([2], countdown=25)");
    assert_eq!(project.wait_for_notes("steps", 2), ["1", "2"]);
    assert!(worker.log().matches("] received").count() > 2, "{}", worker.log());
}

#[test]
fn a_step_that_outlasts_the_consumer_timeout_runs_once_although_nothing_confirms_the_next() {
    if std::env::var("CELERIAC_TEST_RABBITMQ").as_deref() == Ok("4") {
        return;
    }
    let rabbitmq = RabbitMq::start_configured("consumer_timeout = 4000\n");
    rabbitmq.ctl(&["eval", "application:set_env(rabbit, channel_tick_interval, 500)."]);
    let project = Project::at(APP, rabbitmq.url(), redis().fresh_url());
    let worker = project.worker(Program::Celeriac, &["-c", "1", "--without-gossip", "--without-mingle"]);
    let last = project.in_app("print(chain(late.s('step'), echo.s()).delay().id)");
    worker.wait_for_line("it is still running", DEADLINE);
    project.release("step");
    assert_eq!(project.outcome(&last), "SUCCESS str");
    stop(&worker);
    assert!(!worker.log().contains("runs again"), "{}", worker.log());
}

#[test]
fn the_mode_celery_reads_no_stored_revoke_and_lets_sigterm_reach_a_task() {
    let project = Project::on_rabbitmq(APP).with("CELERIAC_DELIVERY", "celery");
    let id = project.in_app(
        "id = resuming.apply_async(['task'], countdown=1).id; app.backend.mark_as_revoked(id); print(id)",
    );
    let worker = project.twin("1");
    project.wait_for_notes("task", 1);
    project.in_app(&format!("os.kill(app.AsyncResult({id:?}).info['pid'], signal.SIGTERM)"));
    worker.wait_for_line("Retry in 0s", DEADLINE);
}

#[test]
fn sigterm_reaches_only_a_task_that_catches_it() {
    let project = Project::on_rabbitmq(APP);
    let worker = project.twin("2");
    project.in_app("for task in resuming, early: task.apply_async([task.name], task_id=task.name)");
    ["resuming", "early"].iter().for_each(|name| drop(project.wait_for_notes(name, 1)));
    worker.signal_group(Signal::TERM);
    worker.wait_for_line("Retry in 0s", DEADLINE);
    project.release("early");
    assert_eq!(project.outcome("early"), "SUCCESS str");
}

#[test]
fn a_step_in_rust_that_has_succeeded_does_not_continue_its_chain_again() {
    let project = Project::on_rabbitmq(APP);
    let start = || project.worker(Program::Hello, &["-c", "1", "--without-mingle", "task_acks_late=true"]);
    let killed = start();
    let ids = project.in_app(
        "last = (app.signature('tasks.sleep', [600]) | app.signature('tasks.echo')).delay()\n\
         print((last.parent.id, last.id))",
    );
    killed.wait_for_line("received", DEADLINE);
    killed.kill();
    project.in_app(&format!("store_as_sent{ids}"));
    let next = start();
    next.wait_for_line("has succeeded before", DEADLINE);
    stop(&next);
    assert!(!next.log().contains("tasks.echo["), "{}", next.log());
}

#[test]
fn the_copy_of_a_crashed_step_in_rust_does_not_continue_its_chain_again() {
    let project = Project::on_rabbitmq(APP);
    project.in_app(
        "copy = app.signature('tasks.echo', [1], headers={'celeriac_deliveries': 1})\n\
         last = (copy | app.signature('tasks.echo')).delay()\n\
         store_as_sent(last.parent.id, last.id)",
    );
    let worker = project.worker(Program::Hello, &["-c", "1", "--without-mingle", "task_acks_late=true"]);
    worker.wait_for_line("has succeeded before", DEADLINE);
    stop(&worker);
    assert!(!worker.log().contains("succeeded in"), "{}", worker.log());
}

#[test]
fn a_redelivered_step_that_stores_its_own_success_goes_on() {
    let project = Project::on_rabbitmq(APP);
    let last = project.in_app("print(chain(boastful.s('step'), echo.s()).delay().id)");
    let killed = project.twin("1");
    project.wait_for_notes("step", 1);
    killed.kill();
    project.release("step");
    let _next = project.twin("1");
    assert_eq!(project.outcome(&last), "SUCCESS str");
}

#[test]
fn a_revoke_outlasts_all_workers() {
    for (program, task) in [(Program::Celeriac, "echo"), (Program::Hello, "tasks.echo")] {
        let project = Project::on_rabbitmq(APP);
        let id = project.in_app(&format!(
            "id = app.send_task({task:?}, [1], countdown=1).id; app.backend.mark_as_revoked(id); print(id)"
        ));
        let worker = project.worker(program, &["-c", "1", "--without-mingle"]);
        worker.wait_for_line("Discarding revoked task", DEADLINE);
        stop(&worker);
        assert_eq!(project.outcome(&id), "REVOKED TaskRevokedError");
    }
}

#[test]
fn the_copy_of_a_crashed_task_runs_although_an_earlier_call_with_its_id_was_revoked() {
    for (program, task) in [(Program::Celeriac, "echo"), (Program::Hello, "tasks.echo")] {
        let project = Project::on_rabbitmq(APP);
        project.in_app(&format!(
            "app.backend.mark_as_revoked('nightly')\n\
             app.send_task({task:?}, [1], task_id='nightly', countdown=1, headers={{'celeriac_deliveries': 1}})"
        ));
        let worker = project.worker(program, &["-c", "1", "--without-mingle"]);
        worker.wait_for_line("succeeded in", DEADLINE);
        stop(&worker);
        assert_eq!(project.outcome("nightly"), "SUCCESS int");
    }
}

mod ci {
    use super::*;

    #[test]
    fn a_chain_goes_on_once_after_a_kill_between_its_steps() {
        for moment in ["before", "after"] {
            let project = Project::on_rabbitmq(APP);
            let steps = format!("chain(doomed_step.s(0, {moment:?}), *[step.s() for _ in range(20)])");
            let last = project.in_app(&format!("print({steps}.delay().id)"));
            Process::start(&project.line(Program::Celeriac, "worker -c 1 --without-mingle")).wait(DEADLINE);
            let worker = project.twin("1");
            assert_eq!(project.outcome(&last), "SUCCESS int");
            worker.wait_for_line("has succeeded before", DEADLINE);
            stop(&worker);
            assert_eq!(project.notes("steps").len(), 20, "{moment}");
        }
    }

    #[test]
    fn a_part_that_ends_twice_does_not_stand_in_for_another() {
        let project = Project::on_rabbitmq(APP);
        let worker = project.twin("3");
        project.release("twice");
        let body = project.in_app("print(send_twice(chord([part.s('twice'), part.s('slow')], echo.s())).id)");
        eventually(DEADLINE, "both", || (worker.log().matches("succeeded in").count() >= 2).then_some(()));
        assert_eq!(project.in_app(&format!("print(app.AsyncResult({body:?}).state)")), "PENDING");
        project.release("slow");
        assert_eq!(project.in_app(&format!("print(len(app.AsyncResult({body:?}).get(timeout=100)))")), "2");
    }
}
