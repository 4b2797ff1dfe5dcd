//! A network drops the acknowledgement of a task together with all that the task sends.

use std::time::Duration;

use celeriac_testkit::{Process, Proxy, eventually};

use super::{APP, confirming, on_each_server};
use crate::project::{DEADLINE, Program, Project, behind_proxy, stop};

/// Starts `sender` as the first step of a chain, or alone, when the network has begun to drop everything.
fn start_unheard(project: &mut Project, options: &[&str], call: &str) -> (Process, Proxy, String) {
    let (through, proxy) = behind_proxy(&project.broker, Duration::ZERO);
    let direct = std::mem::replace(&mut project.broker, through);
    let common = ["-c", "1", "--prefetch-multiplier", "4", "--without-mingle"];
    let worker = project.worker(Program::Celeriac, &[&common, options].concat());
    project.broker = direct;
    let id = project.in_app(&format!("connected.delay('first'); print({call}.delay().id)"));
    project.wait_for_notes("first", 1);
    worker.wait_for_line("Task sender[", DEADLINE);
    proxy.connections().iter().for_each(|connection| connection.hold(true));
    project.release("first");
    project.wait_for_notes("sender", 1);
    (worker, proxy, id)
}

fn wait_for_line_of_sender(worker: &Process, texts: &[&str]) {
    let is_it = |line: &str| line.contains("Task sender[") && texts.iter().any(|text| line.contains(text));
    eventually(DEADLINE, texts[0], || worker.log().lines().any(is_it).then_some(()));
}

fn check_that_the_chain_ends(pool: &str, how: &str) {
    let mut project = Project::on_rabbitmq(APP);
    let call = format!("chain(sender.s({how:?}), echo.s())");
    let (worker, proxy, last) = start_unheard(&mut project, &["-P", pool], &call);
    project.release("sender");
    wait_for_line_of_sender(&worker, &["succeeded", "retry", "ignored"]);
    proxy.cut();
    assert_eq!(project.outcome(&last), "SUCCESS NoneType", "{pool}, {how}");
}

#[test]
fn a_lost_retry_or_replacement_is_sent_again() {
    ["retry", "replace"].iter().for_each(|how| check_that_the_chain_ends("prefork", how));
}

#[test]
fn a_lost_step_is_sent_again_in_the_main_process() {
    ["solo", "threads", "gevent"].iter().for_each(|pool| check_that_the_chain_ends(pool, "return"));
}

#[test]
fn a_task_that_still_runs_at_its_redelivery_runs_again_only_if_it_has_sent_something() {
    for (how, is_late, runs) in [("call", false, 2), ("call", true, 2), ("return", false, 1)] {
        // Without confirms, only this option lets it wait.
        let mut project =
            Project::on_rabbitmq(&confirming(false)).with("CELERIAC_WAIT_FOR_FIRST_RUN", "true");
        let (setting, call) = (format!("task_acks_late={is_late}"), format!("sender.s({how:?})"));
        let (worker, proxy, id) = start_unheard(&mut project, &[&setting], &call);
        proxy.cut();
        wait_for_line_of_sender(&worker, &["it is still running"]);
        project.release("sender");
        assert_eq!(project.outcome(if how == "call" { "sent" } else { &id }), "SUCCESS NoneType");
        stop(&worker);
        assert_eq!(project.notes("sender").len(), 2 * runs, "{how}");
        assert_eq!(project.vhost().queue("celery").unwrap().depth, 0);
    }
}

#[test]
fn an_early_task_that_fails_after_the_reconnect_runs_again() {
    on_each_server(|mut project| {
        let (worker, proxy, id) = start_unheard(&mut project, &[], "sender.s('fail')");
        proxy.cut();
        project.in_app("assert any(app.control.ping(limit=1) for _ in range(100))");
        project.release("sender");
        worker.wait_for_line(&format!("sender[{id}] succeeded"), DEADLINE);
    });
}

#[test]
fn an_early_step_sends_a_lost_step_again() {
    check_that_the_chain_ends("prefork", "return");
}
