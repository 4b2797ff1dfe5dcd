//! `celeriac_delivery = "celery"` switches the cures off, unless the app switches one on.

use celeriac_testkit::{Signal, eventually};

use super::{APP, wait_for_records, watch_for};
use crate::project::{DEADLINE, Program, Project, end, redis_cli};

const PROGRAMS: [(Program, &str); 2] =
    [(Program::Celeriac, "'early', ['task']"), (Program::Hello, "'tasks.sleep', [600]")];
const OPTIONS: [&str; 6] = ["-c", "1", "-l", "debug", "--without-mingle", "task_track_started=true"];
const EXCEPTION: &str = "celeriac_delivery is \"celery\", but the app's settings turn";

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
        // Celery's workers look for overdue messages every 100 s.
        assert!(has_leases_of(&project, 3600 + 100), "{program:?}");
        assert!(!worker.log().contains(EXCEPTION), "{}", worker.log());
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
        for cure in ["verdicts on (celeriac_recovery)", "early return on (celeriac_early_return)"] {
            assert!(worker.log().contains(&format!("{EXCEPTION} {cure}")), "{}", worker.log());
        }
        assert_eq!(worker.log().matches(EXCEPTION).count(), 2, "{}", worker.log());
    }
}

#[test]
fn recovery_brings_only_the_early_return_with_it() {
    for (program, call) in PROGRAMS {
        let project = Project::on_redis(APP).with("CELERIAC_DELIVERY", "celery");
        let worker = project.worker(program, &[&OPTIONS[..], &["celeriac_recovery=true"]].concat());
        project.in_app(&format!("app.send_task({call})"));
        wait_for_records(&worker, 1);
        assert!(has_leases_of(&project, 300), "{program:?}");
        let stats = "app.control.inspect(timeout=60, limit=1).stats()";
        let rules = project.in_app(&format!("print(*{stats}.popitem()[1]['celeriac']['policy'])"));
        assert_eq!(rules, "recovers returns_early", "{program:?}");
    }
}

#[test]
fn the_late_task_of_a_killed_worker_does_not_return_early() {
    let project = Project::on_redis(APP).with("CELERIAC_DELIVERY", "celery");
    let killed = project.twin("1");
    project.in_app("late.delay('task')");
    project.wait_for_notes("task", 1);
    killed.kill();
    let _next = project.twin("1");
    watch_for(20);
    assert_eq!(project.notes("task"), ["began"]);
}

#[test]
fn a_late_task_that_hangs_runs_again_after_the_visibility_timeout() {
    let app = format!("{APP}\napp.conf.broker_transport_options = {{'visibility_timeout': 2}}");
    for (mode, runs) in [("celery", 2), ("standard", 1)] {
        let project = Project::on_redis(&app).with("CELERIAC_DELIVERY", mode);
        let _hung = project.worker(Program::Celeriac, &["-c", "1", "--prefetch-multiplier", "1"]);
        project.in_app("late.delay('task')");
        project.wait_for_notes("task", 1);
        watch_for(4);
        let _next = project.twin("1");
        project.wait_for_notes("task", runs);
        watch_for(5);
        assert_eq!(project.notes("task").len(), runs, "{mode}");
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

#[test]
fn a_redelivery_does_not_wait_for_the_first_run() {
    for project in [Project::on_rabbitmq(&crate::dead_workers::confirming(true)), Project::on_redis(APP)] {
        let mut project = project.with("CELERIAC_DELIVERY", "celery");
        let (_worker, proxy) = project.twin_behind_proxy("2");
        project.in_app("late.delay('task')");
        project.wait_for_notes("task", 1);
        proxy.cut();
        assert_eq!(project.wait_for_notes("task", 2), ["began", "began"]);
    }
}
