//! Frameworks that create the app in their own way.

use serde_json::{Value, json};

use super::assert_same;
use super::hosted;
use crate::project::{Program, stop};

/// Prepares the app, and returns the output of its client with a worker of this program.
fn run(program: Program, folder: &str, app: &'static str) -> Value {
    let mut project = hosted(folder, app);
    // Celery's variable would override the backend in Django's settings.
    let backend = std::mem::take(&mut project.backend);
    project.variables.insert("BACKEND", backend);
    project.json(&["client.py", "prepare"]);
    let worker = project.worker(program, &["-c", "2", "-n", "w1@test"]);
    let told = project.json(&["client.py", "check"]);
    stop(&worker);
    told
}

#[test]
fn a_flask_app_runs_its_tasks_in_its_context() {
    let app = "make_celery";
    let (celery, ours) = (run(Program::Celery, "flask", app), run(Program::Celeriac, "flask", app));
    assert_same(&celery, &ours);
    assert_eq!(ours["greeting"], "Hello from shop", "{ours}");
}

mod ci {
    use super::*;

    #[test]
    fn a_django_project_stores_its_results_in_its_database() {
        let (celery, ours) =
            (run(Program::Celery, "django", "shop"), run(Program::Celeriac, "django", "shop"));
        assert_same(&celery, &ours);
        assert_eq!(ours["stored"]["shop.tasks.fail"], json!(["FAILURE", "w1@test"]), "{ours}");
        assert_eq!(ours["orders"], json!(["paid"]), "{ours}");
    }
}
