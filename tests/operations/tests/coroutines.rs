//! `async def` tasks have in every pool what other tasks have.

use celeriac_testkit::{Postgres, Process, eventually, postgres};

use crate::project::{DEADLINE, Program, Project, output, stop};

const APP: &str = include_str!("apps/awaited.py");

fn worker(project: &Project, pool: &str) -> Process {
    project.worker(Program::Celeriac, &["-P", pool, "-c", "1", "--without-mingle"])
}

fn check_features(project: &Project, pool: &str) {
    let worker = worker(project, pool);
    project.in_app("check_features()");
    stop(&worker);
    assert_eq!(project.notes("lifespan"), ["open", "close"], "{pool}");
    assert!(!worker.log().contains("never awaited"), "{pool}: {}", worker.log());
}

#[test]
fn every_pool_awaits_them_on_one_loop() {
    for pool in ["prefork", "spawn", "solo", "threads", "asyncio"] {
        check_features(&Project::on_redis(APP), pool);
    }
    check_features(&Project::on_redis(APP).with("OWN_REQUEST", "1"), "prefork");
}

#[test]
fn limits_and_revokes_interrupt_them() {
    let project = || Project::on_redis(APP);
    for (project, pool) in [
        (project(), "prefork"),
        (project(), "asyncio"),
        (project().with("DELIVERY", "adaptive"), "solo"),
        (project().with("OWN_REQUEST", "1"), "prefork"),
    ] {
        let _worker = worker(&project, pool);
        project.in_app(&format!("check_interruptions({pool:?})"));
    }
}

#[test]
fn sentry_gets_their_errors_and_tags() {
    for pool in ["prefork", "asyncio"] {
        let project = Project::on_redis(APP).with("SENTRY", "1");
        let _worker = worker(&project, pool);
        project.in_app("fails.delay()");
        let event = project.wait_for_notes("sentry", 1).remove(0);
        assert!(event.contains("'shop': 'one'") && event.ends_with("'celery')"), "{pool}: {event}");
    }
}

#[test]
fn a_green_pool_says_that_it_cannot_run_them() {
    let project = Project::on_redis(APP);
    let worker = worker(&project, "gevent");
    assert!(worker.log().contains("The pool gevent cannot run these async def tasks: "), "{}", worker.log());
    let error = project.in_app("assert own_loop.delay().get()\nprint(total.delay([1]).get(propagate=False))");
    assert!(error.contains("proj.total is a coroutine, which gevent and eventlet cannot run"), "{error}");
}

#[test]
fn django_keeps_no_connection_and_outlasts_a_restart() {
    let server = Postgres::start();
    let database = server.fresh_database();
    let project =
        Project::on_redis(include_str!("apps/awaited_django.py")).with("DATABASE", server.url(&database));
    project.in_app("from django.core.management import call_command\ncall_command('migrate')");
    let count = format!("SELECT count(*) FROM pg_stat_activity WHERE datname = '{database}'");
    for pool in ["prefork", "threads", "asyncio"] {
        let worker = worker(&project, pool);
        for task in ["own_state", "in_transaction", "own_state"] {
            assert_eq!(project.in_app(&format!("print({task}.delay().get())")), "PROGRESS", "{pool}");
            eventually(DEADLINE, pool, || (server.sql("postgres", &count).trim() == "0").then_some(()));
            if task == "in_transaction" {
                server.crash();
                server.restart();
            }
        }
        stop(&worker);
    }
}

#[test]
fn each_tenant_of_django_gets_its_own_queries() {
    for (pool, concurrency) in [("prefork", "1"), ("asyncio", "50")] {
        let database = postgres().url(&postgres().fresh_database());
        let project = Project::on_redis(include_str!("apps/tenants.py")).with("DATABASE", database);
        let model = "from django_tenants.models import TenantMixin\nclass Shop(TenantMixin): pass";
        std::fs::create_dir(project.dir.path().join("shops")).unwrap();
        project.dir.write("shops/models.py", model);
        project.in_app("create()");
        let worker = project.worker(Program::Celeriac, &["-P", pool, "-c", concurrency, "--without-mingle"]);
        project.in_app("check_tenants()");
        if pool == "asyncio" {
            project.in_app("check_crowd()");
        }
        stop(&worker);
    }
}

/// An app with django-multitenant, django-crum and django-pghistory.
fn thread_tenants() -> Project {
    let database = postgres().url(&postgres().fresh_database());
    let project = Project::on_redis(include_str!("apps/thread_tenants.py")).with("DATABASE", database);
    std::fs::create_dir(project.dir.path().join("shops")).unwrap();
    project.dir.write("shops/models.py", include_str!("apps/thread_tenant_models.py"));
    project.in_app("create()");
    project
}

#[test]
fn functions_see_the_thread_locals_of_the_base_class() {
    let project = thread_tenants();
    for (pool, concurrency) in [("prefork", "1"), ("solo", "1"), ("threads", "4"), ("asyncio", "20")] {
        let worker = project.worker(Program::Celeriac, &["-P", pool, "-c", concurrency, "--without-mingle"]);
        project.in_app(&format!("check_tenants({pool:?})"));
        if ["prefork", "asyncio"].contains(&pool) {
            project.in_app(&format!("check_interruptions({pool:?})"));
        }
        stop(&worker);
    }
}

#[test]
fn a_suite_runs_them_eagerly_and_in_its_worker() {
    let project = Project::without_servers(
        "from celery import shared_task
@shared_task
async def one(): return 1
def test_eager(celery_app): assert one.apply().get() == 1
def test_worker(celery_worker): assert one.delay().get() == 1
def test_late(celery_app, celery_worker):
    @celery_app.task
    async def two(): return 2
    celery_worker.reload()
    assert two.delay().get() == 2",
    );
    let pytest = "run python -m pytest -q -p celery.contrib.pytest -p no:ddtrace --celeriac proj.py";
    assert!(output(project.command(Program::Celeriac, &[]).args(pytest.split(' '))).contains("3 passed"));
}
