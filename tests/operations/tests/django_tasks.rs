//! The backend for `django.tasks`, with the Django of the tests' Python. `cargo xtask test --django` has others.

use celeriac_testkit::{Postgres, Process, postgres, workspace_root};

use crate::project::{Program, Project, follow_guide, output, stop};

fn with_django(project: Project) -> Project {
    project.dir.write("settings.py", include_str!("apps/django_tasks/settings.py"));
    project.dir.write("client.py", include_str!("apps/django_tasks/client.py"));
    std::fs::create_dir(project.dir.path().join("shop")).unwrap();
    project.dir.write("shop/tasks.py", include_str!("apps/django_tasks/tasks.py"));
    project.dir.write("shop/library.py", include_str!("apps/django_tasks/library.py"));
    let mut project = project
        .with("DJANGO_SETTINGS_MODULE", "settings")
        .with("PYTHONPATH", workspace_root().join("python").display().to_string());
    project.app = "celeriac.django";
    project
}

fn only_postgres() -> Project {
    let url = postgres().url(&postgres().fresh_database());
    Project::at("", url.clone(), url)
}

fn step(project: &Project, line: &str) -> String {
    output(project.any_command("python").arg("client.py").args(line.split(' ')))
}

fn worker(project: &Project, program: Program) -> Process {
    project.worker(program, &["-c", "1", "-n", "w1@test"])
}

/// Each step is a process of its own. Returns the worker.
fn shows_each_state(project: &Project, program: Program) -> Process {
    let id = step(project, "enqueue wait_for gate");
    step(project, &format!("see_ready {id}"));
    let worker = worker(project, program);
    step(project, &format!("see_it_run {id}"));
    step(project, "see_a_retry");
    step(project, "see_the_other_kinds");
    step(project, "see_a_call_of_celerys");
    worker
}

/// The order in which the calls of `send_priorities` run.
fn order_on(project: Project) -> String {
    let project = with_django(project);
    step(&project, "send_priorities");
    step(&project, "see_own_settings_win");
    let worker = worker(&project, Program::Celeriac);
    let order = project.wait_for_notes("said", 6).join(" ");
    stop(&worker);
    order
}

#[test]
fn a_higher_priority_runs_first_on_postgresql() {
    assert_eq!(order_on(only_postgres()), "100 1 0 celery -1 -100");
}

mod ci {
    use super::*;

    #[test]
    fn the_guide_works() {
        follow_guide("django-tasks.md", "tick welcome");
    }

    #[test]
    fn a_call_exists_exactly_if_its_transaction_commits() {
        let project = with_django(only_postgres());
        step(&project, "roll_back");
        let id = step(&project, "die_after_commit");
        let worker = project.worker(Program::Celeriac, &["-c", "1", "-Q", "default"]);
        step(&project, &format!("see_it_succeed {id}"));
        stop(&worker);
        assert_eq!(project.notes("said"), ["committed"]);
    }
}

mod long {
    use super::*;

    #[test]
    fn another_process_sees_each_state_and_the_end_of_a_killed_worker() {
        let project = with_django(only_postgres());
        let killed = shows_each_state(&project, Program::Celeriac);
        let id = step(&project, "enqueue wait_for nothing");
        project.wait_for_notes("waiting", 3);
        killed.kill();
        let next = worker(&project, Program::Celeriac);
        step(&project, &format!("see_it_lost {id}"));
        stop(&next);
    }

    #[test]
    fn redis_has_the_same_states_on_both_workers() {
        for program in [Program::Celeriac, Program::Celery] {
            let project = with_django(Project::on_redis(""));
            stop(&shows_each_state(&project, program));
            step(&project, "see_it_kept");
        }
    }

    #[test]
    fn sqlite_needs_no_server() {
        let project = with_django(Project::at("", "sqla+sqlite:///q.db".into(), "db+sqlite:///r.db".into()));
        stop(&shows_each_state(&project, Program::Celeriac));
    }

    #[test]
    fn a_higher_priority_runs_first_on_redis_and_rabbitmq() {
        // Redis has one step below the default.
        assert_eq!(order_on(Project::on_redis("")), "100 1 0 celery -100 -1");
        assert_eq!(order_on(Project::on_rabbitmq("")), "100 1 0 celery -1 -100");
    }

    #[test]
    #[ignore = "needs Wagtail: `cargo xtask test --django`"]
    fn wagtail_indexes_a_page_beside_celerys_tasks() {
        let server = Postgres::start();
        let mut project = Project::without_servers("")
            .with("PYTHONPATH", workspace_root().join("python").display().to_string())
            .with("DATABASE", server.fresh_database());
        project.variables.extend(server.variables());
        output(project.any_command("wagtail").args(["start", "cms", "."]));
        project.dir.write("cms/settings/local.py", include_str!("apps/django_tasks/wagtail_settings.py"));
        project.dir.write("cms/__init__.py", include_str!("apps/django_tasks/wagtail_app.py"));
        let add = "from celery import shared_task\n@shared_task\ndef add(x, y): return x + y";
        project.dir.write("home/tasks.py", add);
        project.dir.write("publish.py", include_str!("apps/django_tasks/wagtail_client.py"));
        project.app = "cms";
        let manage = |args: &[&str]| output(project.any_command("python").arg("manage.py").args(args));
        manage(&["migrate"]);
        let worker = worker(&project, Program::Celeriac);
        assert_eq!(manage(&["shell", "-v", "0", "-c", "import publish"]), "['Celeriac soup'] 5");
        stop(&worker);
    }
}
