//! Seeded workflows of the guide's project run twice: on Celery, and with one task in Rust.

use celeriac_testkit::example_bin;

use super::{catalog, export};
use crate::project::{Program, Project, output, start, stop};

fn compare(project: Project) {
    let (project, _) = catalog(project);
    project.dir.write("seeded.py", include_str!("../apps/seeded.py"));
    let settings = std::fs::read_to_string(project.folder.join("catalog/settings.py")).unwrap()
        + "CELERY_TASK_ROUTES = {'catalog.tasks.similar': 'rust', 'seeded.mail': 'mail'}\nCELERY_IMPORTS = ['seeded']\n";
    project.dir.write("catalog/settings.py", settings);
    let play = |program, queues| {
        let worker = project.worker(program, &["-Q", queues, "-c", "2", "--without-mingle"]);
        let lines = output(project.any_command("python").args(["-c", "import seeded; seeded.play(60)"]));
        stop(&worker);
        lines
    };
    let in_python = play(Program::Celery, "celery,mail,rust");
    assert!(
        ["SUCCESS", "FAILURE", "errback", "'mail'"].iter().all(|word| in_python.contains(word)),
        "{in_python}"
    );

    export(&project);
    // `cargo xtask tutorial --move` builds it outside the workspace.
    let program = std::env::var_os("MOVED_PROGRAM").unwrap_or_else(|| example_bin("catalog").into());
    let rust = start(
        project.any_command(program).args("--config celeriac.json worker -l info".split(' ')),
        " ready.",
    );
    let with_rust = play(Program::Celeriac, "celery,mail");
    in_python.lines().zip(with_rust.lines()).for_each(|(expected, seen)| assert_eq!(seen, expected));
    assert_eq!(in_python.lines().count(), with_rust.lines().count());
    stop(&rust);
}

#[test]
fn workflows_are_equal_on_redis() {
    compare(Project::on_redis(""));
}

#[test]
fn workflows_are_equal_on_rabbitmq() {
    compare(Project::on_rabbitmq(""));
}
