//! The pools gevent and eventlet, and what they share with the other pools of one process.

use celeriac_testkit::{Process, Redis, Signal, eventually};

use crate::project::{DEADLINE, Program, Project, stop};

const APP: &str = include_str!("apps/green.py");
const EXITING: &str = include_str!("apps/exiting.py");
const POOLS: [&str; 2] = ["gevent", "eventlet"];
const OPTIONS: [&str; 6] = ["-c", "1000", "-n", "w@h", "--without-mingle", "--without-gossip"];

#[test]
fn a_thousand_tasks_run_at_once_and_soft_limits_and_a_cold_shutdown_interrupt_them() {
    for pool in POOLS {
        let project = Project::on_redis(APP).with("CELERIAC_DELIVERY", "adaptive");
        let worker = project.worker(Program::Celeriac, &[&OPTIONS[..], &["-P", pool]].concat());
        let seen = project.python("from proj import *; soft_limit(); thousand(); leave_running()");
        assert_eq!(seen, "soft limit", "{}", worker.log());
        assert_eq!(
            project.python("from proj import *; print(connects_to_store.delay().get(PATIENCE))"),
            "False"
        );
        worker.signal(Signal::QUIT);
        assert!(worker.wait(DEADLINE).success(), "{}", worker.log());
        assert!(project.dir.path().join("last.unwound").exists(), "{}", worker.log());
        assert!(!worker.log().contains("AssertionError"), "{}", worker.log());
    }
}

#[test]
fn tasks_that_send_tasks_leave_no_connections_to_the_store() {
    for pool in ["gevent", "eventlet", "threads", "asyncio"] {
        let redis = Redis::start_without_fsync();
        let project = Project::at(include_str!("apps/senders.py"), redis.url(0), redis.url(1));
        let count = if pool == "threads" { "10" } else { "100" };
        let worker = project.worker(Program::Celeriac, &["-P", pool, "-c", count, "--without-mingle"]);
        let are_few = || (redis.cli(&["CLIENT", "LIST"]).matches(" db=1 ").count() <= 33).then_some(());
        project.in_app("send('sends', 100)");
        project.wait_for_notes("sends", count.parse().unwrap());
        project.release("go");
        project.wait_for_notes("sends", 100);
        eventually(DEADLINE, pool, are_few);
        if POOLS.contains(&pool) {
            for name in ["waits", "leaves_a_callback", "sends_a_chord"] {
                project.in_app(&format!("send('{name}', 50)"));
                project.wait_for_notes(name, 50);
                eventually(DEADLINE, name, are_few);
            }
        }
        stop(&worker);
    }
}

#[test]
fn time_limits_reach_only_the_body_of_a_task() {
    for pool in POOLS {
        let project = Project::on_redis(APP).with("CELERIAC_DELIVERY", "adaptive");
        let worker = project.worker(Program::Celeriac, &[&OPTIONS[..], &["-P", pool]].concat());
        project.python("from proj import *; exceed_limits_outside_the_body()");
        worker.wait_for_line("Hard time limit (0.2s) exceeded for proj.slow_end", DEADLINE);
        worker.wait_for_line("Soft time limit (0.1s) exceeded for proj.late", DEADLINE);
        project.dir.write("exceeded", "");
        let seen = project.python("from proj import *; show_results('end', 'link', 'late')");
        assert_eq!(seen, "21\n42\nSoftTimeLimitExceeded()", "{}", worker.log());
    }
}

#[test]
fn a_task_that_never_yields_ends_at_its_hard_limit_and_at_a_revoke() {
    for pool in POOLS {
        let project = Project::on_redis(APP).with("CELERIAC_DELIVERY", "adaptive");
        let worker = project.worker(Program::Celeriac, &[&OPTIONS[..], &["-P", pool]].concat());
        let seen = project.in_app("never_yield()");
        assert_eq!(seen, "TimeLimitExceeded(0.2)\nTaskRevokedError('terminated') 2", "{}", worker.log());
    }
}

#[test]
fn time_limits_that_celery_ignores_end_no_task() {
    for (pool, hard) in [("gevent", "None"), ("eventlet", "0.2"), ("solo", "0.2")] {
        for program in [Program::Celery, Program::Celeriac] {
            let project = Project::on_redis(APP);
            let _worker = project.worker(program, &["-P", pool, "--without-mingle"]);
            let call = format!("sleep.apply_async([1], soft_time_limit=0.1, time_limit={hard})");
            assert_eq!(
                project.in_app(&format!("print({call}.get(PATIENCE))")),
                "None",
                "{pool}, {program:?}"
            );
        }
    }
}

#[test]
fn exit_handlers_run_once_after_worker_shutdown_where_the_tasks_ran() {
    for pool in ["solo", "threads", "gevent"] {
        let project = Project::on_rabbitmq(EXITING);
        let worker = project.worker(Program::Celeriac, &["-P", pool, "--without-mingle"]);
        let pid = project.python("from proj import *; print(pid.delay().get(PATIENCE))");
        worker.signal(Signal::TERM);
        assert!(worker.wait(DEADLINE).success(), "{}", worker.log());
        let calls = std::fs::read_to_string(project.dir.path().join("calls")).unwrap();
        assert_eq!(calls, format!("worker_shutdown\natexit in {pid}\n"), "{pool}: {}", worker.log());
    }
}

#[test]
fn a_missing_library_is_named() {
    let project = Project::on_redis(APP);
    project.dir.write("gevent.py", "raise ModuleNotFoundError(\"No module named 'gevent'\")");
    let mut command = project.command(Program::Celeriac, &["-A", "proj", "worker", "-P", "gevent"]);
    let worker = Process::start(command.env("PYTHONPATH", project.dir.path()));
    assert_eq!(worker.wait(DEADLINE).code(), Some(1));
    assert!(worker.stderr().contains("pip install gevent"), "{}", worker.log());
}

#[test]
fn patches_inspect_revokes_and_events_are_as_in_celery_and_a_warm_shutdown_waits() {
    for (pool, program) in
        POOLS.into_iter().flat_map(|pool| [(pool, Program::Celeriac), (pool, Program::Celery)])
    {
        let project = Project::on_rabbitmq(APP);
        let worker = project.worker(program, &[&OPTIONS[..], &["-P", pool, "-E"]].concat());
        let mut script = "from proj import *; common(); leave_running()".to_owned();
        let mut expected = format!(
            "{pool} 1 42\ncelery.concurrency.{pool}:TaskPool 1000\n[['revoked']]\n\
                 task-received task-started task-revoked"
        );
        // The eventlet pool has no time limits.
        if pool != "eventlet" {
            script += "; hard_limit()";
            expected += "\nTimeLimitExceeded(0.5)";
        }
        assert_eq!(project.python(&script), expected, "{program:?}: {}", worker.log());
        if program == Program::Celeriac {
            worker.signal(Signal::TERM);
            worker.wait_for_line("Warm shutdown", DEADLINE);
            project.dir.write("last", "");
            assert!(worker.wait(DEADLINE).success(), "{}", worker.log());
            let is_finished = |line: &str| line.contains("proj.wait[") && line.contains("succeeded");
            assert!(worker.log().lines().any(is_finished), "{}", worker.log());
        }
    }
}
