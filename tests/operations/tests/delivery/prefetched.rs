//! On Redis, prefetched tasks get to run although their worker hangs or their leases vanish.

use celeriac_testkit::{Redis, eventually, redis};

use super::{APP, wait_until_received, worker};
use crate::project::{DEADLINE, Program, Project, redis_cli, stop};

#[test]
fn they_leave_a_hung_worker_after_the_visibility_timeout() {
    for mode in ["standard", "celery"] {
        let project = Project::on_redis(APP)
            .with("SETTINGS", r#"{"broker_transport_options": {"visibility_timeout": 3}}"#)
            .with("CELERIAC_DELIVERY", mode);
        project.send("long.delay(0)\nfor number in range(3): quick.delay(number)");
        let hung = worker(&project, Program::Celeriac, "hung", "-c 1");
        wait_until_received(&hung, 4);
        let free = worker(&project, Program::Celeriac, "free", "-c 1");
        project.wait_for_notes("quick", 3);
        stop(&free);
        project.release("long");
        project.send("quick.delay(3)");
        eventually(DEADLINE, "the worker fetches again", || {
            (hung.log().matches("succeeded").count() >= 2).then_some(())
        });
        stop(&hung);
        assert_eq!(project.notes("quick").len(), 4, "{mode}");
    }
}

#[test]
fn they_run_once_if_redis_goes_back_to_a_time_before_their_fetch() {
    let server = Redis::start();
    let project = Project::at(APP, server.url(0), redis().fresh_url());
    stop(&worker(&project, Program::Celeriac, "earlier", "-c 1"));
    project.send("long.delay(0)\nfor number in range(3): quick.delay(number)");
    ["celery", "celeriac.epoch"].iter().for_each(|key| drop(server.cli(&["COPY", key, key, "DB", "1"])));
    let busy = worker(&project, Program::Celeriac, "busy", "-c 1");
    wait_until_received(&busy, 4);
    server.cli(&["SWAPDB", "0", "1"]);
    wait_until_received(&busy, 7);
    project.release("long");
    project.wait_for_notes("quick", 3);
    stop(&busy);
    assert!(!busy.log().contains("The broker has lost"), "{}", busy.log());
    assert_eq!(project.notes("quick").len(), 3);
}

mod ci {
    use super::*;

    #[test]
    fn they_run_once_although_the_app_flushes_the_database() {
        let project = Project::on_redis(APP).with("SETTINGS", r#"{"broker_connection_retry": false}"#);
        project.send("long.delay(0)\nfor number in range(3): quick.delay(number)");
        let busy = worker(&project, Program::Celeriac, "busy", "-c 1");
        project.wait_for_notes("long", 1);
        wait_until_received(&busy, 4);
        redis_cli(&project.broker, &["FLUSHDB"]);
        busy.wait_for_line("The broker has lost 3 tasks", DEADLINE);
        project.release("long");
        project.wait_for_notes("quick", 3);
        stop(&busy);
        assert_eq!((project.notes("long").len(), project.notes("quick").len()), (1, 3));
    }
}
