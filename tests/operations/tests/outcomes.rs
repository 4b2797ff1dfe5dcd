//! What the worker has to store arrives: behind a reply, after an outage, and after a silent failover.

use std::time::Duration;

use celeriac_testkit::{Process, Redis, Sentinels, Signal, postgres};

use crate::project::{DEADLINE, Program, Project, behind_proxy, redis_cli, stop};

const APP: &str = include_str!("apps/outcomes.py");

fn worker(project: &Project) -> Process {
    project.worker(Program::Celeriac, &["-c", "2", "--without-mingle"])
}

#[test]
fn a_late_task_whose_process_dies_after_its_end_runs_again_only_as_with_celery() {
    for program in [Program::Celery, Program::Celeriac] {
        for (rejects, runs) in [(false, 1), (true, 2)] {
            let settings = format!(r#"{{"task_reject_on_worker_lost": {rejects}}}"#);
            let project = Project::on_redis(APP).with("SETTINGS", settings);
            let worker =
                project.worker(program, &["-c", "1", "--prefetch-multiplier", "1", "--without-mingle"]);
            project.in_app("dies_after_its_end.delay()");
            project.wait_for_notes("runs", 1);
            // Celery gives a task to another process if it dies before the worker has seen its start.
            project.in_app("app.control.ping(limit=1, timeout=100)");
            project.release("gate");
            worker.wait_for_line("exitcode 3", DEADLINE);
            project.wait_for_notes("runs", runs);
            project.in_app("echo.delay(1).get(100)");
            stop(&worker);
            assert_eq!(project.notes("runs").len(), runs, "{}", worker.log());
        }
    }
}

/// The first run pauses once it has sent its retry, until that has failed.
fn retry_keeps_its_failure(project: &Project, pool: &str) {
    let worker = project.worker(Program::Celeriac, &["-P", pool, "-c", "2", "--without-mingle"]);
    project.in_app("overtaken.apply_async(task_id='a')");
    worker.wait_for_line("raised unexpected: KeyError", DEADLINE);
    project.release("gate");
    project.wait_for_notes("retries", 1);
    assert_eq!(project.in_app("print(app.AsyncResult('a').state)"), "FAILURE", "{}", worker.log());
    // The failure of an earlier call gives way.
    project.in_app("overtaken.apply_async((100,), task_id='a')");
    project.wait_for_notes("retries", 2);
    assert_eq!(project.in_app("print(app.AsyncResult('a').state)"), "RETRY", "{}", worker.log());
}

#[test]
fn the_state_retry_spares_the_failure_of_its_retry_in_each_store() {
    retry_keeps_its_failure(&Project::on_redis(APP), "threads");
    retry_keeps_its_failure(&Project::on_redis(APP).with("CELERIAC_FAST_PATHS", "false"), "prefork");
    let mut project = Project::on_redis(APP);
    project.backend = "db+sqlite:///results.db".to_owned();
    retry_keeps_its_failure(&project, "prefork");
    retry_keeps_its_failure(&with_django(postgres().url(&postgres().fresh_django_database())), "prefork");
}

#[test]
fn the_last_reply_is_the_failure_of_the_retry() {
    let mut project = Project::on_rabbitmq(APP);
    project.backend = "rpc://".to_owned();
    let _worker = project.worker(Program::Celeriac, &["-P", "threads", "-c", "2", "--without-mingle"]);
    assert_eq!(project.in_app("print(*replies_to_overtaken())"), "FAILURE");
}

#[test]
fn no_command_undoes_a_later_one() {
    let mut project = Project::on_rabbitmq(APP);
    // A batch of revokes then takes longer than a reply waits for it.
    let (slow, _proxy) = behind_proxy(&project.backend, Duration::from_millis(250));
    project.backend = slow;
    let _worker = worker(&project);
    let seen = project.in_app(
        "
ask = app.control.broadcast
app.control.revoke([*map(str, range(2000)), 'freed'])
ask('unrevoke', {'task_id': 'freed'})
ask('unrevoke', {'task_id': 'again', 'gate': 'gate'})
app.control.revoke('again', **REPLY)
open('gate', 'w')
ask('unrevoke', {'task_id': '0'}, **REPLY)
[revoked] = ask('revoked', **REPLY)[0].values()
print('freed' in revoked, 'again' in revoked, app.AsyncResult('freed').state)",
    );
    assert_eq!(seen, "False True PENDING");
}

#[test]
fn a_warm_shutdown_waits_for_a_slow_store_to_take_a_revoke() {
    let mut project = Project::on_redis(APP);
    // Each batch of 500 takes three round trips.
    let (slow, _proxy) = behind_proxy(&project.backend, Duration::from_millis(800));
    project.backend = slow;
    let worker = worker(&project);
    project.in_app("app.control.revoke([*map(str, range(5000))], **REPLY)");
    stop(&worker);
    assert_eq!(redis_cli(&project.backend, &["DBSIZE"]), "5000");
}

#[test]
fn the_outcomes_of_the_main_process_outlast_an_outage() {
    let store = Redis::start();
    let once =
        r#"{"result_backend_transport_options": {"retry_policy": {"max_retries": 1, "interval_start": 0}}}"#;
    let mut project = Project::on_redis(APP).with("SETTINGS", once).with("CELERIAC_WAIT_FOR_UNKNOWN", "0");
    project.backend = store.url(0);
    let worker = worker(&project);
    store.kill();
    project.in_app(
        "send_without_store('unknown', task_id='unknown')\n\
         send_without_store('hang', task_id='expired', countdown=1, expires=0.5)\n\
         send_without_store('hang', task_id='limit', time_limit=2)\n\
         app.control.revoke('revoked', **REPLY)",
    );
    worker.wait_for_line("Task handler raised error: TimeLimitExceeded", DEADLINE);
    store.restart();
    let seen = project.in_app("print(*map(outcome, ['unknown', 'expired', 'limit', 'revoked']))");
    assert_eq!(seen, "NotRegistered TaskRevokedError TimeLimitExceeded TaskRevokedError");
    stop(&worker);
}

/// A project whose results are in this database of django-celery-results.
fn with_django(url: String) -> Project {
    let mut project = Project::on_redis(&format!("import django\ndjango.setup()\n{APP}"))
        .with("DJANGO_SETTINGS_MODULE", "settings")
        .with("DATABASE", url);
    project.backend = "django-db".to_owned();
    project.dir.write(
        "settings.py",
        "import os, psycopg\nINSTALLED_APPS = ['django_celery_results']\n\
         parts = psycopg.conninfo.conninfo_to_dict(os.environ['DATABASE'])\n\
         DATABASES = {'default': {'ENGINE': 'django.db.backends.postgresql', 'NAME': parts['dbname'], 'OPTIONS': parts}}",
    );
    project
}

#[test]
fn a_connection_that_djangos_database_has_closed_is_replaced() {
    let server = postgres();
    let database = server.fresh_django_database();
    let project = with_django(server.url(&database));
    let worker = worker(&project);
    for _ in 0..2 {
        assert_eq!(
            project.in_app("print(outcome(hang.apply_async(time_limit=0.2).id))"),
            "TimeLimitExceeded"
        );
        server.sql(&database, "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE datname = current_database() AND pid <> pg_backend_pid()");
    }
    assert!(!worker.log().contains("OperationalError"), "{}", worker.log());
}

#[test]
fn results_and_messages_of_tasks_leave_a_silent_master() {
    let sentinels = Sentinels::start();
    // The large message can keep the master busy for long enough to cause a failover of its own.
    sentinels.set_down_after(DEADLINE);
    let (url, name) = (sentinels.url(0, ""), Sentinels::MASTER);
    let options = format!(r#"{{"master_name": "{name}", "socket_timeout": 1000}}"#);
    let settings = format!(
        r#"{{"broker_transport_options": {options}, "result_backend_transport_options": {options}, "redis_socket_timeout": 1000}}"#
    );
    let project = Project::at(APP, url.clone(), url).with("SETTINGS", settings);
    let _worker = worker(&project);
    // The first round opens the connections of both processes. A large message waits to be written, a small one for its answer.
    let send = |round| {
        format!("for size in 1, 8 << 20: (gated.s(size) | echo.s().set(task_id=f'{round}{{size}}')).delay()")
    };
    for round in 1..=2 {
        project.in_app(&send(round));
        project.wait_for_notes("gated", 2 * round);
        if round == 2 {
            sentinels.wait_until_replicated();
            sentinels.set_down_after(Duration::from_secs(1));
            sentinels.first().signal(Signal::STOP);
            sentinels.wait_for(sentinels.second());
            sentinels.set_down_after(DEADLINE);
        }
        project.release("gate");
        assert_eq!(
            project
                .in_app(&format!("print(outcome('{round}1'), outcome('{round}8388608'))\nos.remove('gate')")),
            "str str"
        );
    }
    sentinels.first().kill();
}

mod ci {
    use super::*;

    #[test]
    fn all_of_a_large_revoke_are_stored_and_a_success_stays() {
        let project = Project::on_redis(APP);
        let worker = worker(&project);
        project.in_app("echo.apply_async([1], task_id='7').get(100)\napp.control.revoke([*map(str, range(51_000))], **REPLY)");
        stop(&worker);
        assert_eq!(redis_cli(&project.backend, &["DBSIZE"]), "51000");
        assert_eq!(project.in_app("print(outcome('7'), outcome('50999'))"), "int TaskRevokedError");
    }
}
