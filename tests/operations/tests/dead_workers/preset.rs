//! `celeriac_delivery = "celery"` switches recovery off, unless the app switches it on.

use celeriac_testkit::{Signal, eventually};

use super::{APP, wait_for_records};
use crate::project::{DEADLINE, Program, Project, end, redis_cli};

const PROGRAMS: [(Program, &str); 2] =
    [(Program::Celeriac, "'early', ['task']"), (Program::Hello, "'tasks.sleep', [600]")];
const OPTIONS: [&str; 6] = ["-c", "1", "-l", "debug", "--without-mingle", "task_track_started=true"];

/// Whether other workers leave the messages of a silent one alone for so many seconds.
fn has_leases_of(project: &Project, seconds: u32) -> bool {
    let owners = redis_cli(&project.broker, &["ZRANGE", "celeriac.owners", "0", "-1"]);
    owners.lines().any(|owner| owner.ends_with(&format!("-{seconds}")))
}

#[test]
fn nothing_is_recorded_and_leases_last_for_the_visibility_timeout() {
    for (program, call) in PROGRAMS {
        let project = Project::on_redis(APP).with("CELERIAC_DELIVERY", "celery");
        let worker = project.worker(program, &OPTIONS);
        project.in_app(&format!("app.send_task({call}, task_id='task')"));
        eventually(DEADLINE, "its start", || {
            (project.in_app("print(app.AsyncResult('task').state)") == "STARTED").then_some(())
        });
        assert!(has_leases_of(&project, 3600), "{program:?}");
        // This would record every running task.
        end(&worker, &[Signal::QUIT]);
        assert_eq!(redis_cli(&project.broker, &["KEYS", "*recovery*"]).trim(), "");
    }
}

#[test]
fn switches_that_are_set_to_their_defaults_override_it() {
    for (program, call) in PROGRAMS {
        let project = Project::on_redis(APP)
            .with("CELERIAC_DELIVERY", "celery")
            .with("CELERIAC_RECOVERY", "true")
            .with("CELERIAC_LOST_AFTER", "300");
        let worker = project.worker(program, &OPTIONS);
        project.in_app(&format!("app.send_task({call})"));
        wait_for_records(&worker, 1);
        assert!(has_leases_of(&project, 300), "{program:?}");
    }
}

#[test]
fn without_it_leases_last_for_five_minutes() {
    let project = Project::on_redis(APP);
    let _worker = project.twin("1");
    assert!(has_leases_of(&project, 300));
}

#[test]
fn a_wrong_value_is_refused() {
    let project = Project::on_redis(APP).with("CELERIAC_DELIVERY", "fast");
    for ended in
        [project.run(Program::Celeriac, &["-A", "proj", "worker"]), project.run(Program::Hello, &["worker"])]
    {
        let is_clear = ["celeriac_delivery", "expected standard, celery or adaptive"]
            .iter()
            .all(|part| ended.stderr.contains(part));
        assert!(ended.code != Some(0) && is_clear, "{}", ended.stderr);
    }
}
