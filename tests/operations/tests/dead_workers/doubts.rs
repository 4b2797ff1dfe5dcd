//! A late task runs again where the fault that took its acknowledgement may also have taken its work.

use celeriac_testkit::{Redis, eventually, free_port, redis};

use super::{APP, on_each_server};
use crate::project::{DEADLINE, Project, held_tasks, stop};

#[test]
fn a_step_that_cannot_send_the_next_one_during_an_outage_runs_again() {
    on_each_server(|mut project| {
        let (worker, proxy) = project.twin_behind_proxy("1");
        let last = project.in_app("print(chain(late.s('step'), echo.s()).delay().id)");
        project.wait_for_notes("step", 1);
        let broker = proxy.target();
        proxy.redirect(free_port());
        proxy.cut();
        project.release("step");
        worker.wait_for_line("OperationalError", DEADLINE);
        proxy.redirect(broker);
        worker.wait_for_line(&format!("echo[{last}] succeeded"), DEADLINE);
    });
}

#[test]
fn a_task_that_has_sent_nothing_runs_once_beside_one_whose_message_has_vanished() {
    let mut project = Project::on_rabbitmq(APP);
    let (worker, proxy) = project.twin_behind_proxy("2");
    let last = project.in_app("late.delay('alone'); print(chain(connected.s('step'), echo.s()).delay().id)");
    ["alone", "step"].iter().for_each(|name| drop(project.wait_for_notes(name, 1)));
    proxy.connections().iter().for_each(|connection| connection.hold(true));
    ["alone", "step"].iter().for_each(|name| project.release(name));
    eventually(DEADLINE, "both", || (worker.log().matches("succeeded in").count() == 2).then_some(()));
    proxy.cut();
    assert_eq!(project.outcome(&last), "SUCCESS str");
    stop(&worker);
    assert_eq!(project.notes("alone"), ["began", "ended"]);
}

mod ci {
    use super::*;

    #[test]
    fn a_chain_goes_on_after_redis_has_lost_its_last_seconds() {
        let (master, replica) = (Redis::start(), Redis::start());
        let mut project = Project::at(APP, master.url(0), redis().fresh_url());
        let (_worker, proxy) = project.twin_behind_proxy("1");
        project.in_app("chain(late.s('step'), echo.s().set(queue='next')).delay()");
        project.wait_for_notes("step", 1);
        master.cli(&["CONFIG", "SET", "repl-diskless-sync-delay", "0"]);
        replica.cli(&["REPLICAOF", "127.0.0.1", &master.port().to_string()]);
        eventually(DEADLINE, "the copy", || replica.cli(&["INFO"]).contains("link_status:up").then_some(()));
        replica.cli(&["REPLICAOF", "NO", "ONE"]);
        project.release("step");
        let has_gone_on = |server: &Redis| {
            let is_acknowledged = held_tasks(&server.cli(&["HVALS", "unacked"])) == 0;
            (is_acknowledged && server.cli(&["LLEN", "next"]).trim() == "1").then_some(())
        };
        eventually(DEADLINE, "the next step", || has_gone_on(&master));
        proxy.redirect(replica.port());
        master.kill();
        eventually(DEADLINE, "the next step again", || has_gone_on(&replica));
    }
}
