//! `pytest --celeriac-interrupt` finds the jobs that lose work at a deploy.

use crate::project::{Program, Project};

const SUITE: &str = include_str!("../apps/interrupted_suite.py");

fn summary(project: &Project, option: &str) -> String {
    let line =
        format!("run python -m pytest -q -p celery.contrib.pytest -p no:ddtrace --celeriac {option} proj.py");
    project.run(Program::Celeriac, &line.split_whitespace().collect::<Vec<_>>()).stdout
}

#[test]
fn ordinary_tests_fail_until_their_jobs_are_mended() {
    let project = Project::without_servers(SUITE);
    let plain = summary(&project, "");
    assert!(plain.contains("\n24 passed"), "{plain}");
    let interrupted = summary(&project, "--celeriac-interrupt");
    assert!(interrupted.contains("\n24 failed") && !interrupted.contains(" passed"), "{interrupted}");
    let mended = summary(&project.with("MENDED", "1"), "--celeriac-interrupt");
    assert!(mended.contains("\n24 passed") && mended.contains("were interrupted"), "{mended}");
}
