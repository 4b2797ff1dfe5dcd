//! Resumable tasks of a Python app. `python/tests/test_resumable.py` has the rules of steps and loops.

mod operators;
mod time_limits;

use celeriac_testkit::{Process, Signal, eventually, rabbitmq, redis, workspace_root};
use serde_json::{Value, json};

use crate::project::{DEADLINE, Program, Project, output, redis_cli, start, stop};

const APP: &str = include_str!("apps/resumable.py");
const SUCCESS: &str = "SUCCESS Decimal('1.10')";

struct Exports(Project);

impl Exports {
    fn new(project: fn(&str) -> Project, settings: &str, options: &str) -> Self {
        let project = project(APP).with("PACKAGE", workspace_root().join("python").display().to_string());
        Exports(project.with("SETTINGS", format!("{{{settings}}}")).with("OPTIONS", format!("{{{options}}}")))
    }

    fn with_policy(definition: &Value) -> Self {
        let site = Exports::new(Project::on_rabbitmq, "", "");
        let policy = json!({"pattern": "^celery$", "apply-to": "queues", "definition": definition});
        rabbitmq().put(&format!("policies/{}/tasks", site.0.vhost().name()), &policy);
        site
    }

    fn worker(&self) -> Process {
        self.0.worker(Program::Celeriac, &["-c", "2", "-E", "--without-mingle"])
    }

    /// Returns the id, once the task `a` is in its loop.
    fn begin(&self, call: &str) -> String {
        let id = self.0.in_app(&format!("print({call})"));
        self.advance();
        id
    }

    fn advance(&self) {
        self.0.wait_for_notes("a", self.0.notes("a").len() + 3);
    }

    fn deploy(&self, old: &Process, new: impl FnOnce() -> Process) -> Process {
        stop(old);
        let new = new();
        self.advance();
        new
    }

    fn finish_in_shutdown(&self, worker: &Process, id: &str) -> String {
        worker.signal(Signal::TERM);
        // A task that is handed over stops long before so many items.
        self.0.wait_for_notes("a", self.0.notes("a").len() + 150);
        let outcome = self.finish(id);
        assert!(worker.wait(DEADLINE).success());
        outcome
    }

    fn outcome(&self, id: &str) -> String {
        self.0.in_app(&format!("print(outcome({id:?}))"))
    }

    fn finish(&self, id: &str) -> String {
        self.0.release("a");
        self.outcome(id)
    }

    fn checkpoints(&self) -> String {
        redis_cli(&self.0.backend, &["keys", "*.checkpoint"])
    }

    fn assert_each_ran_once(&self) {
        let notes = self.0.notes("a");
        let items: String = (0..notes.len() - 2).map(|item| format!("{item} ")).collect();
        assert_eq!(notes.join(" "), format!("open {items}close"));
        eventually(DEADLINE, "no checkpoints", || self.checkpoints().is_empty().then_some(()));
    }

    fn count(&self, note: &str) -> usize {
        self.0.notes("a").iter().filter(|one| *one == note).count()
    }
}

#[test]
fn a_task_is_handed_over_on_postgres() {
    let site = Exports::new(Project::on_postgres, "", "");
    let first = site.worker();
    let id = site.begin("export.delay('a')");
    let _second = site.deploy(&first, || site.worker());
    assert_eq!(site.finish(&id), SUCCESS);
    site.assert_each_ran_once();
}

#[test]
fn a_chord_notices_no_deploy_although_one_goes_back_to_celery() {
    let projects = [Project::on_rabbitmq, Project::on_redis];
    for (project, program) in projects.into_iter().zip([Program::Celeriac, Program::Celery]) {
        let site = Exports::new(project, "", r#""max_retries": 0"#);
        let first = site.worker();
        let id = site.begin("chord([export.s('a') | echo.s(), echo.s(1)], echo.s())()");
        let second = site.deploy(&first, || site.0.worker(program, &["-c", "1", "--without-mingle"]));
        let _last = site.deploy(&second, || site.worker());
        assert_eq!(site.finish(&id), r#"SUCCESS ["Decimal('1.10')", 1]"#);
        site.assert_each_ran_once();
        assert_eq!(site.0.notes("echo").len(), 3);
    }
}

mod ci {
    use super::*;

    #[test]
    fn a_store_that_cannot_serve_keeps_both_workers_from_starting() {
        for (program, command, backend) in [
            (Program::Celeriac, "worker", ""),
            (Program::Celeriac, "check", "rpc://"),
            (Program::Celery, "worker", "rpc://"),
        ] {
            let mut site = Exports::new(Project::on_redis, "", "");
            site.0.backend = backend.to_owned();
            let ended = site.0.run(program, &["-A", "proj", command]);
            assert!(
                ended.code == Some(1) && format!("{ended:?}").contains("resumable task proj.export"),
                "{ended:?}"
            );
        }
    }
}

#[test]
fn celerys_worker_hands_over_at_a_shutdown_by_remote_control() {
    let site = Exports::new(Project::on_redis, "", "");
    let celery = site.0.worker(Program::Celery, &["-c", "1", "--without-mingle"]);
    let id = site.begin("export.delay('a')");
    site.0.send("app.control.shutdown()");
    celery.wait(DEADLINE);
    let _second = site.worker();
    site.advance();
    assert_eq!(site.finish(&id), SUCCESS);
    site.assert_each_ran_once();
}

#[test]
fn every_pool_hands_over_and_obeys_a_revoke() {
    let pools =
        ["prefork", "spawn", "threads", "solo", "gevent", "eventlet", "asyncio"].map(|pool| (pool, ""));
    for (pool, options) in pools.into_iter().chain([("prefork", r#""Request": "proj:OwnRequest""#)]) {
        let site = Exports::new(Project::on_redis, "", options);
        let worker = || site.0.worker(Program::Celeriac, &["-P", pool, "-c", "1", "--without-mingle"]);
        let (first, task) = (worker(), if pool == "asyncio" { "export_async" } else { "export" });
        let id = site.begin(&format!("{task}.delay('a')"));
        let second = site.deploy(&first, worker);
        assert_eq!(site.finish(&id), SUCCESS, "{pool}");
        let id = site.0.in_app(&format!("print({task}.delay('b'))"));
        site.0.wait_for_notes("b", 3);
        site.0.in_app(&format!("app.control.revoke({id:?})"));
        second.wait_for_line("Discarding revoked task", DEADLINE);
        assert_eq!(site.outcome(&id), "REVOKED revoked", "{pool}");
        site.assert_each_ran_once();
    }
}

#[test]
fn a_coroutine_is_handed_over_in_the_default_pool() {
    let site = Exports::new(Project::on_redis, "", "");
    let worker = || site.0.worker(Program::Celeriac, &["-c", "1", "--without-mingle"]);
    let first = worker();
    let id = site.begin("export_async.delay('a')");
    let _second = site.deploy(&first, worker);
    assert_eq!(site.finish(&id), SUCCESS);
    site.assert_each_ran_once();
}

#[test]
fn bounded_runs_outlast_the_expiry_and_the_delivery_limit() {
    let queue = r#""task_queues": {"celery": {"queue_arguments": {"x-queue-type": "quorum", "x-delivery-limit": 2}}}"#;
    for store in ["false", r#""sqlite:///limits.db""#, &format!("{:?}", redis().fresh_url())] {
        let settings = format!(r#"{queue}, "celeriac_handover_after": 1, "celeriac_limits_url": {store}"#);
        let site =
            Exports::new(Project::on_rabbitmq, &settings, r#""unique": true, "global_rate_limit": "1/h""#);
        let _worker = site.worker();
        let id = site.begin("export.apply_async(['a'], expires=8)");
        site.0.wait_for_notes("runs", 10);
        if store != "false" {
            assert_eq!(
                site.outcome(&site.0.in_app("print(export.delay('a'))")),
                format!("REVOKED duplicate of {id}")
            );
        }
        assert_eq!(site.finish(&id), SUCCESS);
        site.assert_each_ran_once();
    }
}

#[test]
fn a_full_queue_loses_no_task_that_is_handed_over() {
    for (expires, line) in [("None", "as it came"), ("3600", "waits for room in its queue")] {
        let site = Exports::with_policy(&json!({"max-length": 1, "overflow": "reject-publish"}));
        let first = site.0.worker(Program::Celeriac, &["-c", "1", "--prefetch-multiplier", "1"]);
        let id = site.begin(&format!("export.apply_async(['a'], expires={expires})"));
        site.0.send("echo.delay(1)");
        first.signal(Signal::TERM);
        first.wait_for_line(line, DEADLINE);
        let _second = site.worker();
        site.advance();
        assert!(first.wait(DEADLINE).success());
        assert_eq!(first.log().contains("as it came"), expires == "None");
        assert_eq!(site.finish(&id), SUCCESS);
        site.assert_each_ran_once();
    }
}

#[test]
fn a_task_does_not_return_to_a_queue_that_may_drop_it() {
    for bound in [r#""message_ttl": 600"#, r#""queue_arguments": {"x-max-length": 9}"#] {
        let settings = format!(r#""task_queues": {{"celery": {{{bound}}}}}, "celeriac_handover_after": 1"#);
        let site = Exports::new(Project::on_rabbitmq, &settings, "");
        let worker = site.worker();
        let id = site.begin("export.delay('a')");
        worker.wait_for_line("is not handed over, because the queue celery could drop", DEADLINE);
        assert_eq!(site.finish_in_shutdown(&worker, &id), SUCCESS, "{bound}");
        assert_eq!(site.0.notes("runs"), ["a"], "{bound}");
    }
}

#[test]
fn a_bound_that_the_broker_ignores_prevents_no_handover() {
    let site = Exports::new(
        Project::on_redis,
        r#""task_queues": {"celery": {"max_length": 9, "message_ttl": 600}}"#,
        "",
    );
    let first = site.worker();
    let id = site.begin("export.delay('a')");
    let _second = site.deploy(&first, || site.worker());
    assert_eq!(site.finish(&id), SUCCESS);
    site.assert_each_ran_once();
}

#[test]
fn celerys_worker_finishes_a_task_that_a_policy_could_drop() {
    let site = Exports::with_policy(&json!({"message-ttl": 600_000}));
    let first = site.worker();
    let id = site.begin("export.delay('a')");
    let celery = site.deploy(&first, || site.0.worker(Program::Celery, &["-c", "1", "--without-mingle"]));
    assert_eq!(site.finish_in_shutdown(&celery, &id), SUCCESS);
    assert_eq!(celery.log().matches("is not handed over, because Celery's worker").count(), 1);
    site.assert_each_ran_once();
}

#[test]
fn a_revoke_between_two_runs_reaches_a_worker_that_starts_later() {
    let site = Exports::new(Project::on_redis, "", "");
    let first = site.worker();
    let id = site.begin("export.delay('a')");
    stop(&first);
    let _other = site.0.worker(Program::Celeriac, &["-c", "1", "-Q", "other", "-n", "other@host"]);
    site.0.in_app(&format!("app.control.revoke({id:?}, reply=True, limit=1, timeout=100)"));
    assert_eq!(site.outcome(&id), "REVOKED revoked");
    site.worker().wait_for_line("Discarding revoked task", DEADLINE);
    assert_eq!(site.0.notes("runs"), ["a"]);
}

#[test]
fn a_limited_task_keeps_its_place_its_key_and_its_rate() {
    let limits = r#""unique": true, "concurrency_limit": 1, "global_rate_limit": "1/h""#;
    let mut site = Exports::new(Project::on_rabbitmq, "", limits);
    site.0.variables.insert("CELERIAC_LIMITS_URL", site.0.backend.clone());
    let first = site.worker();
    let id = site.begin("export.delay('a')");
    stop(&first);
    let duplicate = site.0.in_app("export.delay('b')\nprint(export.delay('a'))");
    let _second = site.worker();
    assert_eq!(site.outcome(&duplicate), format!("REVOKED duplicate of {id}"));
    assert_eq!((&*site.finish(&id), &*site.0.notes("runs").concat()), (SUCCESS, "aa"));
    site.assert_each_ran_once();
}

#[test]
fn a_retry_and_a_failed_task_continue_at_their_item() {
    let site = Exports::new(Project::on_rabbitmq, r#""celeriac_keep_failed": true"#, "");
    let worker = site.worker();
    let id = site.begin("export.delay('a')");
    site.0.release("retry");
    site.0.wait_for_notes("runs", 2);
    site.0.release("fail");
    assert!(site.outcome(&id).starts_with("FAILURE"));
    stop(&worker);
    output(&site.0.line(Program::Celeriac, &format!("failed retry {id}")));
    let worker = site.worker();
    site.advance();
    site.0.release("a");
    worker.wait_for_line("succeeded", DEADLINE);
    site.assert_each_ran_once();
}

#[test]
fn deaths_do_not_add_up_while_the_task_makes_progress() {
    let site = Exports::new(Project::on_rabbitmq, r#""celeriac_max_deliveries": 2"#, "");
    let mut worker = site.worker();
    let id = site.begin("export.delay('a')");
    for run in 2..=7 {
        // So many items take more than the time between two writes.
        site.0.wait_for_notes("a", site.0.notes("a").len() + 130);
        if run <= 4 {
            site.0.release("crash");
        } else {
            worker.kill();
            worker = site.worker();
        }
        site.0.wait_for_notes("runs", run);
    }
    assert_eq!((&*site.finish(&id), site.count("open"), site.count("0")), (SUCCESS, 1, 1));
}

#[test]
fn a_lost_checkpoint_is_logged_and_the_task_starts_over() {
    let site = Exports::new(Project::on_redis, "", "");
    let first = site.worker();
    let id = site.begin("export.delay('a')");
    let second = site.deploy(&first, || {
        redis_cli(&site.0.backend, &["set", &site.checkpoints(), "damaged"]);
        site.worker()
    });
    second.wait_for_line("has no checkpoint, so it starts from the beginning", DEADLINE);
    assert_eq!((&*site.finish(&id), site.count("open"), site.count("0")), (SUCCESS, 2, 2));
}
