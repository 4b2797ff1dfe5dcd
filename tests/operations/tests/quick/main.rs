//! The main job from end to end, on the embedded broker.

#![allow(clippy::unwrap_used, reason = "a test fails by a panic")]

mod cluster;
mod private_files;
#[path = "../project.rs"]
#[allow(dead_code, reason = "the other tiers use the rest of it")]
mod project;
mod python_app;
mod rust_program;

use crate::project::Project;

/// The app `apps/embedded.py`.
fn python_project() -> Project {
    let mut project = Project::on_sqlite(include_str!("../apps/embedded.py"));
    project.broker.insert_str(0, "sqla+");
    project.backend.insert_str(0, "db+");
    // Celery creates the tables of results at their first use, and two processes must not do that at once.
    project.in_app("app.AsyncResult('none').state");
    project
}
