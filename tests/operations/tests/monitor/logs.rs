//! A task's log. `apps/monitor/logs.py` has the scenarios, and `states.rs` that of the page.

use celeriac_testkit::workspace_root;

use super::run;
use crate::project::Project;

const APP: &str = include_str!("../apps/monitor/talker.py");

fn check(project: Project, scenario: &[&str]) {
    let package = workspace_root().join("python").display().to_string();
    let script = [&["logs.py"], scenario].concat();
    run(&project, &script, r#""celeriac_task_logs": "INFO""#, &[("PYTHONPATH", package)]);
}

#[test]
fn no_line_appears_under_another_task() {
    for pool in ["prefork", "spawn", "threads", "solo", "gevent", "eventlet", "asyncio"] {
        check(Project::on_redis(APP), &["own_lines", pool]);
    }
}

#[test]
fn the_steps_of_a_resumable_task_have_their_durations() {
    check(Project::on_postgres(APP), &["steps"]);
}

#[test]
fn a_million_lines_leave_all_bounded_and_displace_no_event() {
    for project in [Project::on_rabbitmq(APP), Project::on_redis(APP)] {
        check(project, &["million_lines"]);
    }
}

#[test]
fn the_filters_of_the_app_apply_and_its_output_stays_the_same() {
    check(Project::on_redis(APP), &["masked"]);
}

#[test]
fn the_last_line_before_a_crash_or_a_time_limit_is_kept() {
    check(Project::on_redis(APP), &["last_words"]);
}
