//! A task hands over before its time limit.

use super::*;

/// So many items take longer than the limit of 4 s.
const ITEMS: usize = 230;

fn assert_outlasts(site: &Exports, call: &str) {
    let id = site.begin(call);
    site.0.wait_for_notes("a", ITEMS);
    assert_eq!(site.finish(&id), SUCCESS);
    site.assert_each_ran_once();
}

fn outlasts_every_limit(program: Program) {
    for (settings, options, words, of_call) in [
        (r#""task_soft_time_limit": 4, "task_time_limit": 600"#, "", &[][..], ""),
        ("", "", &["--time-limit", "4", "-P", "gevent"], ""),
        (r#""task_time_limit": 600"#, r#""time_limit": 4, "Request": "proj:OwnRequest""#, &[], ""),
        ("", r#""soft_time_limit": 600"#, &[], "soft_time_limit=4"),
    ] {
        let site = Exports::new(Project::on_redis, settings, options);
        let _worker = site.0.worker(program, &[&["-c", "1", "--without-mingle"], words].concat());
        assert_outlasts(&site, &format!("export.apply_async(['a'], {of_call})"));
    }
}

#[test]
fn a_task_outlasts_every_limit() {
    outlasts_every_limit(Program::Celeriac);
}

#[test]
fn a_task_outlasts_every_limit_on_celerys_worker() {
    outlasts_every_limit(Program::Celery);
}

#[test]
fn a_limit_by_remote_control_leaves_room_for_long_items() {
    let site = Exports::new(Project::on_rabbitmq, "", "");
    let _worker = site.worker();
    site.0.in_app("app.control.time_limit('proj.export', soft=6, reply=True, limit=1, timeout=100)");
    let id = site.begin("export.delay('a', 2)");
    site.0.wait_for_notes("a", 5);
    assert_eq!(site.finish(&id), SUCCESS);
    site.assert_each_ran_once();
}

#[test]
fn a_limit_that_the_pool_ignores_causes_no_handover() {
    for program in [Program::Celeriac, Program::Celery] {
        for (pool, limit) in [("threads", "--time-limit=1"), ("gevent", "--soft-time-limit=1")] {
            let site = Exports::new(Project::on_redis, "", "");
            let _worker = site.0.worker(program, &["-P", pool, limit, "--without-mingle"]);
            let id = site.begin("export.delay('a')");
            site.0.wait_for_notes("a", 70);
            assert_eq!((&*site.finish(&id), site.0.notes("runs").len()), (SUCCESS, 1), "{pool}");
        }
    }
}

#[test]
fn the_log_says_why_a_task_runs_into_its_limit() {
    let off = (r#""celeriac_handover_after": 0"#, "celeriac_handover_after is 0");
    let temporary = (r#""task_queues": {"celery": {"auto_delete": true}}"#, "ends with its workers");
    for (program, (settings, reason)) in
        [(Program::Celeriac, off), (Program::Celeriac, temporary), (Program::Celery, off)]
    {
        let site = Exports::new(Project::on_redis, settings, r#""soft_time_limit": 4"#);
        let worker = site.0.worker(program, &["-c", "1", "--without-mingle"]);
        let id = site.begin("export.delay('a')");
        let line = worker.wait_for_line("is not handed over before its time limit of 4 s", DEADLINE);
        assert!(line.contains(reason), "{line}");
        assert!(site.outcome(&id).starts_with("FAILURE SoftTimeLimitExceeded"));
    }
}
