//! A team's own tests run on celeriac.

use celeriac_testkit::Python;

use crate::project::{Program, Project, output};

const PYTEST: &str = "run python -m pytest -q -p celery.contrib.pytest -p no:ddtrace proj.py";
const TASKS: &str = include_str!("apps/suite/test_tasks.py");

fn pytest(project: &Project, options: &str) -> String {
    output(project.command(Program::Celeriac, &[]).args(PYTEST.split(' ').chain(options.split(' '))))
}

#[test]
fn a_session_worker_has_the_database_of_each_process_of_xdist() {
    let project = Project::without_servers(include_str!("apps/suite/test_django.py"));
    project.dir.write(
        "settings.py",
        "INSTALLED_APPS = ['django.contrib.contenttypes', 'django.contrib.auth']\n\
         DATABASES = {'default': {'ENGINE': 'django.db.backends.sqlite3', 'NAME': 'real.db'}}",
    );
    let shown = pytest(&project, "--celeriac --ds settings -n 2");
    assert!(shown.contains("4 passed") && shown.contains("the tests started 2 workers"), "{shown}");
}

#[test]
fn a_suite_that_does_not_reach_celeriac_says_so() {
    let project = Project::without_servers(
        "def test_worker(celery_worker): assert 'celeriac' not in celery_worker.stats()\ndef test_none(): pass",
    );
    assert!(pytest(&project, "-k worker").contains("fixtures start Celery's worker"));
    assert!(pytest(&project, "--celeriac -k none").contains("no test started a worker"));
}

fn interrupted_summary(project: &Project, option: &str) -> String {
    let line =
        format!("run python -m pytest -q -p celery.contrib.pytest -p no:ddtrace --celeriac {option} proj.py");
    project.run(Program::Celeriac, &line.split_whitespace().collect::<Vec<_>>()).stdout
}

#[test]
fn interruptions_fail_ordinary_tests_until_their_jobs_are_mended() {
    let project = Project::without_servers(include_str!("apps/suite/test_interrupted.py"));
    let plain = interrupted_summary(&project, "");
    assert!(plain.contains("\n24 passed"), "{plain}");
    let interrupted = interrupted_summary(&project, "--celeriac-interrupt");
    assert!(interrupted.contains("\n24 failed") && !interrupted.contains(" passed"), "{interrupted}");
    let mended = interrupted_summary(&project.with("MENDED", "1"), "--celeriac-interrupt");
    assert!(mended.contains("\n24 passed") && mended.contains("were interrupted"), "{mended}");
}

#[test]
fn a_suite_may_patch_threads_and_processes_and_add_a_strategy() {
    let project = Project::without_servers(include_str!("apps/suite/test_patches.py"));
    project.dir.write("conftest.py", "from gevent import monkey\nmonkey.patch_all()");
    let shown = pytest(&project, "--celeriac");
    assert!(shown.contains("1 passed"), "{shown}");
}

#[test]
fn a_suite_may_compare_log_records_forbid_sockets_and_fork() {
    let project = Project::without_servers(include_str!("apps/suite/test_alike.py"));
    assert!(pytest(&project, "-x").contains("5 passed"));
    let shown = pytest(&project, "--celeriac");
    assert!(shown.contains("5 passed") && shown.contains("the tests started 5 workers"), "{shown}");
}

#[test]
fn the_context_manager_uses_the_servers_of_the_app() {
    let project = Project::on_rabbitmq("from celery import Celery\napp = Celery('proj')");
    let script = "from proj import app\nfrom celeriac.testing import start_worker\n\
                  with start_worker(app, ping_task_timeout=100) as worker: stats = worker.stats()\n\
                  print('celeriac' in stats, stats['broker']['transport'])";
    let mut command = project.command(Program::Celeriac, &["run"]);
    assert_eq!(output(command.arg(Python::find().command().get_program()).args(["-c", script])), "True amqp");
}

mod ci {
    use super::*;

    #[test]
    fn the_fixtures_start_celeriac_without_a_server() {
        let shown = pytest(&Project::without_servers(TASKS), "--celeriac");
        assert!(shown.contains("9 passed"), "{shown}");
    }
}
