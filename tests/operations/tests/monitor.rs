//! `monitor` and `failed`. The scripts in `apps/monitor` have the scenarios.

mod logs;
mod rows;
mod scaling;
mod states;
mod without_python;

use std::time::Duration;

use celeriac_testkit::{
    Moto, Process, RabbitMq, Redis, cargo_bin, eventually, example_bin, rabbitmq, workspace_root,
};
use serde_json::json;

use crate::project::{DEADLINE, Program, Project, output};

const APP: &str = include_str!("apps/monitor/proj.py");
const SCRIPTS: [(&str, &str); 11] = [
    ("rig.py", include_str!("apps/monitor/rig.py")),
    ("checks.py", include_str!("apps/monitor/checks.py")),
    ("shared.py", include_str!("apps/monitor/shared.py")),
    ("answers.py", include_str!("apps/monitor/answers.py")),
    ("examples.py", include_str!("apps/monitor/examples.py")),
    ("scaling.py", include_str!("apps/monitor/scaling.py")),
    ("passwords.py", include_str!("apps/monitor/passwords.py")),
    ("logs.py", include_str!("apps/monitor/logs.py")),
    ("tab.py", include_str!("apps/monitor/tab.py")),
    ("states.py", include_str!("apps/monitor/states.py")),
    ("browser.py", include_str!("apps/monitor/browser.py")),
];
const KEEP: &str = r#""celeriac_keep_failed": true"#;

fn on_rabbitmq() -> Project {
    Project::on_rabbitmq(APP)
}

fn on_redis() -> Project {
    Project::on_redis(APP)
}

fn on_postgres() -> Project {
    Project::on_postgres(APP)
}

fn on_sqlite() -> Project {
    let mut project = on_redis();
    project.broker = format!("sqla+sqlite:///{}", project.dir.path().join("broker.db").display());
    project
}

/// Runs a script with further settings of the app, which are the inside of a JSON object.
fn run(project: &Project, script: &[&str], settings: &str, variables: &[(&str, String)]) {
    for (name, content) in SCRIPTS {
        project.dir.write(name, content);
    }
    let mut command = project.any_command("python");
    command.args(script).envs(variables.iter().cloned()).env("SETTINGS", format!("{{{settings}}}"));
    let process =
        Process::start(command.env("CELERIAC", cargo_bin("celeriac")).env("HELLO", example_bin("hello")));
    assert!(process.wait(Duration::from_secs(900)).success(), "{}", process.log());
}

fn check(project: Project, scenario: &str, settings: &str) {
    run(&project, &["checks.py", scenario], settings, &[]);
}

fn check_shared(project: &Project, scenario: &str, settings: &str) {
    run(project, &["shared.py", scenario], settings, &[]);
}

fn check_answers(project: &Project, scenario: &str, settings: &str) {
    run(project, &["answers.py", scenario], settings, &[]);
}

#[test]
fn a_running_task_shows_its_stack_and_progress_although_it_began_before_the_monitor() {
    check_answers(&on_redis(), "running", "");
}

#[test]
fn a_look_at_a_queue_lists_its_next_tasks_and_changes_nothing() {
    for project in [on_redis(), on_sqlite()] {
        check_answers(&project, "browsed_queue", r#""task_routes": {"mail.*": {"queue": "mail"}}"#);
    }
    check_answers(&on_rabbitmq(), "queue_by_events", r#""task_send_sent_event": true"#);
}

#[test]
fn a_scheduled_task_is_shown_with_its_time_and_revoked() {
    check_answers(&on_rabbitmq(), "scheduled", "");
}

#[test]
fn tasks_that_wait_beside_an_idle_worker_are_reported_with_the_remedy() {
    for project in [on_rabbitmq(), on_redis()] {
        check_answers(&project, "uneven", r#""task_annotations": {"math.add": {"rate_limit": "1/h"}}"#);
    }
}

#[test]
fn the_table_of_names_has_failures_times_leaks_and_unknown_waits() {
    check_answers(&on_redis(), "timing", "");
}

#[test]
fn the_memory_of_a_worker_includes_its_app() {
    let project = Project::on_redis(
        "import celery, sys\napp = celery.Celery('proj')\nDATA = b'x' * (300 << 20) * ('worker' in sys.argv)",
    );
    let _worker = project.worker(Program::Celeriac, &["-c", "1", "-n", "one@h"]);
    let sizes = project.in_app(
        "ask = app.control.inspect(['one@h'], 100)\n\
         stats = next(one for one in iter(lambda: ask.stats()['one@h'], 0) if 'memory' in one['celeriac'])\n\
         print(stats['rusage']['maxrss'] >> 10, stats['celeriac']['memory'] >> 20, ask.memsample()['one@h'].removesuffix('MB'))",
    );
    assert!(sizes.split(' ').all(|size| (300.0..600.0).contains(&size.parse::<f64>().unwrap())), "{sizes}");
}

#[test]
fn dismissed_replaced_lost_and_poisonous_tasks_are_shown_as_such() {
    check_answers(&on_rabbitmq(), "dismissed_and_replaced", r#""task_send_sent_event": true"#);
    check_answers(
        &on_rabbitmq(),
        "lost_and_held_back",
        r#""task_acks_late": true, "celeriac_wait_for_first_run": true"#,
    );
}

#[test]
fn a_comparison_ends_with_the_code_of_its_verdict() {
    check_answers(&on_redis(), "compared", "");
}

#[test]
fn a_canary_passes_only_while_it_works_and_the_monitor_watches() {
    check_answers(&on_redis(), "canary", "");
}

#[test]
fn a_task_that_a_killed_worker_had_not_started_is_shown_as_returned() {
    check_answers(&on_rabbitmq(), "returned", "");
}

#[test]
fn a_periodic_task_is_shown_with_its_last_outcome() {
    check_answers(&on_redis(), "periodic_outcomes", "");
}

#[test]
fn the_settings_of_a_blocked_pool_come_in_time() {
    let project = on_redis();
    let _worker = project.worker(Program::Celeriac, &["-P", "gevent", "-n", "one@h"]);
    project.in_app("spin.delay()");
    project
        .in_app("while not ran('hold'): time.sleep(0.05)\nassert app.control.inspect(['one@h'], 4).conf()");
}

#[test]
fn the_schedule_says_whether_a_scheduler_of_the_app_is_alive() {
    check_answers(&on_redis(), "own_scheduler", "");
}

#[test]
fn a_command_leaves_the_failed_tasks_of_another_deployment_alone() {
    check_shared(&on_redis(), "commands_of_two_stages", KEEP);
}

#[test]
fn a_button_leaves_the_tasks_queues_and_workers_of_another_deployment_alone() {
    check_shared(&on_rabbitmq(), "buttons_of_two_stages", KEEP);
}

#[test]
fn buttons_and_commands_set_and_lift_the_same_pause() {
    check_shared(&on_redis(), "pauses_of_buttons_and_commands", "");
}

#[test]
fn a_resume_leaves_a_new_process_with_an_old_name_alone() {
    check_shared(&on_redis(), "deploy_during_pause", "");
}

#[test]
fn routes_tell_the_stages_of_an_app_apart() {
    check_shared(&on_redis(), "stages_that_differ_in_routes", KEEP);
}

#[test]
fn a_large_store_is_read_in_pages_and_not_for_each_failure() {
    for project in [on_rabbitmq(), on_redis()] {
        check_shared(&project, "pages", KEEP);
    }
    let sqlite = on_sqlite();
    check_shared(&sqlite, "fill_store", "");
    check_shared(&sqlite, "empty_store", "");
}

#[test]
fn kept_tasks_are_limited_and_listed_on_another_amqp_server() {
    check_shared(
        &on_rabbitmq(),
        "another_amqp_server",
        &format!(r#"{KEEP}, "celeriac_failed_max_count": 5"#),
    );
}

#[test]
fn a_command_waits_for_a_reader_of_the_last_release() {
    check_shared(&on_rabbitmq(), "reader_of_the_last_release", "");
}

#[test]
fn kept_tasks_are_deleted_on_a_full_redis() {
    let (server, mut project) = (Redis::start(), on_redis());
    project.broker = server.url(0);
    check_shared(&project, "full_redis", "");
}

#[test]
fn kept_tasks_are_deleted_during_an_alarm_and_under_a_default_prefetch_count() {
    let (server, mut project) = (RabbitMq::start_plain(), on_redis());
    project.broker = server.url();
    check_shared(&project, "fill_store", "");
    let restrict = "application:set_env(rabbit, default_consumer_prefetch, {false, 50}), \
                    rabbit_alarm:set_alarm({{resource_limit, memory, node()}, []}).";
    server.ctl(&["eval", restrict]);
    check_shared(&project, "empty_store", "");
}

#[test]
fn a_stopped_monitor_neither_refuses_events_nor_makes_dead_letters() {
    let project = on_rabbitmq();
    let vhost = project.broker.rsplit('/').next().unwrap();
    let definition = json!({ "max-length": 5, "overflow": "reject-publish", "dead-letter-exchange": "dead" });
    rabbitmq().put(&format!("policies/{vhost}/all"), &json!({ "pattern": ".*", "definition": definition }));
    check_shared(&project, "stopped_monitor", "");
}

#[test]
fn failed_tasks_are_listed_retried_and_deleted_within_their_limits() {
    for project in [on_rabbitmq(), on_redis(), on_sqlite()] {
        check(
            project,
            "failed_command",
            &format!(r#"{KEEP}, "celeriac_failed_max_count": 4, "task_acks_late": true"#),
        );
    }
}

#[test]
fn the_failures_of_one_app_do_not_displace_those_of_another() {
    let project = on_redis();
    let apps = ["quiet", "noisy"].map(|name| {
        let app = format!(
            "from celery import Celery
app = Celery({name:?})
app.conf.update(celeriac_keep_failed=True, celeriac_failed_max_count=3, task_default_queue={name:?})
@app.task(name='{name}.fail')
def fail():
    raise ValueError"
        );
        Project::at(&app, project.broker.clone(), project.backend.clone())
    });
    let _workers = apps.each_ref().map(|app| app.worker(Program::Celeriac, &["-c", "1", "--without-mingle"]));
    for (app, failures, expected) in [(&apps[0], 2, [2, 0]), (&apps[1], 20, [2, 3])] {
        app.in_app(&format!("for _ in range({failures}): fail.delay().get(propagate=False)"));
        eventually(DEADLINE, "the kept tasks", || {
            let kept = output(&project.command(Program::Celeriac, &["failed", "list"]));
            (["quiet.fail", "noisy.fail"].map(|name| kept.matches(name).count()) == expected).then_some(())
        });
    }
}

#[test]
fn a_page_says_why_its_task_waits() {
    check(on_rabbitmq(), "a_page_says_why_its_task_waits", "");
}

#[test]
fn every_final_failure_is_kept() {
    check(on_rabbitmq().with("CELERIAC_WAIT_FOR_UNKNOWN", "0"), "every_final_failure_is_kept", KEEP);
    check(on_redis(), "rust_tasks_are_kept", "");
}

#[test]
fn kept_tasks_expire_on_a_broker_without_expiry() {
    check(on_redis(), "kept_tasks_expire", &format!(r#"{KEEP}, "celeriac_failed_max_age": 5"#));
}

#[test]
fn a_killed_retry_neither_loses_nor_hides_kept_tasks() {
    check(on_redis(), "a_killed_reader_hides_nothing", KEEP);
}

#[test]
fn other_tasks_are_retried_from_their_results_or_not_at_all() {
    check(on_rabbitmq(), "retry_from_result_or_refusal", r#""result_extended": true"#);
}

#[test]
fn a_signed_app_is_watched_and_controlled() {
    check(on_redis(), "signed_app", KEEP);
}

#[test]
fn failed_tasks_and_the_history_are_the_same_on_postgres() {
    let limits = format!(r#"{KEEP}, "celeriac_failed_max_count": 4, "task_acks_late": true"#);
    check(on_postgres(), "failed_command", &limits);
    check(on_postgres(), "history_survives_a_kill", "");
}

#[test]
fn the_history_survives_a_kill_and_shows_the_gap() {
    for project in [on_rabbitmq(), on_redis()] {
        check(project, "history_survives_a_kill", "");
    }
}

#[test]
fn a_killed_worker_goes_offline_and_its_tasks_do_not_stay_started() {
    check(on_rabbitmq(), "replaced_workers_go_offline", "");
}

#[test]
fn a_task_that_its_worker_does_not_have_becomes_unknown() {
    check(on_rabbitmq(), "missing_event_of_a_live_worker", "");
}

#[test]
fn bad_events_are_counted_and_text_stays_text() {
    check(on_rabbitmq(), "bad_events_are_counted_and_text_stays_text", "");
}

#[test]
fn a_thousand_workers_are_paged_and_asked_by_one_question() {
    check(on_rabbitmq(), "a_thousand_workers", "");
}

#[test]
fn requests_need_the_right_login_host_and_origin() {
    check(on_redis(), "access", "");
}

#[test]
fn a_frozen_monitor_neither_slows_workers_nor_fills_the_broker() {
    check(on_rabbitmq(), "a_frozen_monitor_slows_nobody", "");
}

#[test]
fn the_api_and_the_metrics_answer_as_flower_does() {
    check(on_redis(), "same_answers_as_flower", "");
}

#[test]
fn the_demo_keeps_its_cluster_running_behind_the_page() {
    check(on_redis(), "demo", "");
}

#[test]
#[ignore = "needs Chromium and axe-core: cargo xtask browser"]
fn a_browser_uses_each_filter_and_button() {
    let settings = r#""task_send_sent_event": true, "result_extended": true, "celeriac_task_logs": "INFO""#;
    run(&on_rabbitmq(), &["browser.py"], &format!("{KEEP}, {settings}"), &[]);
}

#[test]
#[ignore = "needs nginx and promtool: cargo xtask browser"]
fn a_browser_gets_through_the_nginx_of_the_manual_and_its_alerts_fire() {
    let root = [("ROOT", workspace_root().display().to_string())];
    for scenario in ["nginx", "alerts"] {
        run(
            &on_redis().with("CELERIAC_WAIT_FOR_UNKNOWN", "0"),
            &["examples.py", scenario],
            r#""task_send_sent_event": true"#,
            &root,
        );
    }
}

#[test]
fn no_command_reply_log_or_page_shows_a_password() {
    let server = Redis::start();
    let project = Project::at(include_str!("apps/monitor/secretive.py"), server.url(0), server.url(1));
    let package = workspace_root().join("python").display().to_string();
    run(&project, &["passwords.py"], "", &[("PYTHONPATH", package)]);
}

#[test]
fn a_retry_sends_the_original_message() {
    for project in [on_rabbitmq(), on_sqlite()] {
        check(project, "retry_of_kept_message", &format!(r#"{KEEP}, "result_extended": true"#));
    }
}

mod ci {
    use super::*;

    #[test]
    fn loopback_needs_the_token() {
        check(on_redis(), "token", "");
    }

    #[test]
    fn redis_with_a_key_prefix_has_its_true_depth() {
        check(
            on_redis(),
            "depth_with_a_key_prefix",
            r#""broker_transport_options": {"global_keyprefix": "shop:"}"#,
        );
    }
}

mod clouds {
    use super::*;

    #[test]
    fn sqs_has_events_and_kept_tasks_on_its_second_broker() {
        let (moto, mut project) = (Moto::start(), on_redis());
        let second = std::mem::replace(&mut project.broker, moto.url());
        let variables: Vec<_> = moto.env().into_iter().chain([("CELERIAC_CONTROL_URL", second)]).collect();
        run(&project, &["checks.py", "retry_of_kept_message"], KEEP, &variables);
    }
}
