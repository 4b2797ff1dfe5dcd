//! The pages state what is true, in a browser. `apps/monitor/states.py` has the scenarios.

use std::time::Duration;
use std::{fs, thread};

use celeriac_testkit::{Postgres, Redis, Signal};

use super::{KEEP, on_postgres, on_rabbitmq, on_redis, run};
use crate::project::{Project, behind_proxy};

const SENT: &str = r#""task_send_sent_event": true"#;
const LOGS: &str = r#""celeriac_task_logs": "INFO""#;

/// Its results are in Celery's tables, a store that counts no chords itself.
fn with_tables(mut project: Project) -> Project {
    project.backend = project.broker.replace("postgresql:", "db+postgresql+psycopg:");
    project
}

fn on_postgres_alone(scenario: &str, settings: &str) {
    run(&with_tables(on_postgres()), &["states.py", scenario], settings, &[]);
}

fn on_each_broker(scenario: &str, settings: &str) {
    on_postgres_alone(scenario, settings);
    for project in [on_redis(), on_rabbitmq()] {
        run(&project, &["states.py", scenario], settings, &[]);
    }
}

/// Runs a scenario on each broker. It asks for `freeze`, `thaw` or `restart` by a file of that name.
fn with_outages(scenario: &str, settings: &str) {
    let check = |project: Project, [freeze, thaw, restart]: [&dyn Fn(); 3]| {
        thread::scope(|scope| {
            let script = scope.spawn(|| run(&project, &["states.py", scenario], settings, &[]));
            while !script.is_finished() {
                for (name, command) in [("freeze", freeze), ("thaw", thaw), ("restart", restart)] {
                    let path = project.dir.path().join(name);
                    if path.exists() {
                        command();
                        fs::remove_file(path).unwrap();
                    }
                }
                thread::sleep(Duration::from_millis(50));
            }
            thaw();
        });
    };
    let (postgres, mut project) = (Postgres::start(), on_postgres());
    project.broker = postgres.url(&postgres.fresh_database());
    check(project, [&|| postgres.freeze(), &|| postgres.thaw(), &|| postgres.restart()]);

    let (redis, mut project) = (Redis::start(), on_redis());
    project.broker = redis.url(0);
    check(project, [&|| redis.signal(Signal::STOP), &|| redis.signal(Signal::CONT), &|| redis.restart()]);

    let mut project = on_rabbitmq();
    let (url, network) = behind_proxy(&project.broker, Duration::ZERO);
    project.broker = url;
    check(project, [&|| network.stall(true), &|| network.stall(false), &|| network.cut()]);
}

#[test]
#[ignore = "needs Chromium and axe-core: cargo xtask browser"]
fn a_hung_broker_makes_no_worker_or_task_lost() {
    with_outages("hung_broker", "");
}

#[test]
#[ignore = "needs Chromium and axe-core: cargo xtask browser"]
fn a_workflow_is_one_page() {
    on_each_broker("workflow", "");
}

#[test]
#[ignore = "needs Chromium and axe-core: cargo xtask browser"]
fn a_frozen_worker_resumes_a_queue_when_it_thaws() {
    with_outages("missed_resume", "");
}

#[test]
#[ignore = "needs Chromium and axe-core: cargo xtask browser"]
fn a_revoked_task_that_runs_is_said_to_go_on() {
    on_each_broker("revoke_of_running_task", "");
}

#[test]
#[ignore = "needs Chromium and axe-core: cargo xtask browser"]
fn a_revoked_countdown_is_revoked_at_once() {
    on_each_broker("revoke_of_countdown", "");
}

#[test]
#[ignore = "needs Chromium and axe-core: cargo xtask browser"]
fn purged_tasks_are_deleted() {
    on_each_broker("purge", SENT);
}

#[test]
#[ignore = "needs Chromium and axe-core: cargo xtask browser"]
fn a_dead_scheduler_runs_nothing_now() {
    on_each_broker("dead_scheduler", "");
}

#[test]
#[ignore = "needs Chromium and axe-core: cargo xtask browser"]
fn all_countdowns_and_retries_are_found() {
    on_each_broker("many_countdowns", "");
}

#[test]
#[ignore = "needs Chromium and axe-core: cargo xtask browser"]
fn a_queue_has_no_figures_during_an_outage() {
    with_outages("queue_in_outage", SENT);
}

#[test]
#[ignore = "needs Chromium and axe-core: cargo xtask browser"]
fn a_crash_of_the_broker_leaves_no_finding() {
    with_outages("crashed_broker", "");
}

#[test]
#[ignore = "needs Chromium and axe-core: cargo xtask browser"]
fn an_argument_is_found_exactly() {
    on_postgres_alone("arguments", "");
}

#[test]
#[ignore = "needs Chromium and axe-core: cargo xtask browser"]
fn tasks_that_ran_without_the_monitor_are_found() {
    on_each_broker("tasks_without_monitor", "");
}

#[test]
#[ignore = "needs Chromium and axe-core: cargo xtask browser"]
fn show_task_has_the_exception_and_the_time() {
    on_each_broker("show_task", "");
}

#[test]
#[ignore = "needs Chromium and axe-core: cargo xtask browser"]
fn a_double_click_shows_the_outcome() {
    on_postgres_alone("double_click", KEEP);
}

#[test]
#[ignore = "needs Chromium and axe-core: cargo xtask browser"]
fn a_phone_shows_the_arguments_of_failed_tasks() {
    on_postgres_alone("failures_on_a_phone", "");
}

#[test]
#[ignore = "needs Chromium and axe-core: cargo xtask browser"]
fn a_bad_address_gets_a_page() {
    on_postgres_alone("bad_address", "");
}

#[test]
#[ignore = "needs Chromium and axe-core: cargo xtask browser"]
fn the_page_of_a_waiting_task_follows_it() {
    run(&on_redis(), &["states.py", "task_that_waits_in_a_worker"], "", &[]);
}

#[test]
#[ignore = "needs Chromium and axe-core: cargo xtask browser"]
fn each_attempt_shows_its_lines_also_while_it_runs() {
    on_each_broker("log_of_each_attempt", LOGS);
}
