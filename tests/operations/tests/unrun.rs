//! A message that does not run leaves a result, and is kept.

use celeriac_testkit::eventually;

use crate::project::{DEADLINE, Program, Project, output, stop};

const APP: &str = include_str!("apps/unrun.py");
/// Arguments that a worker in Python cannot read, and those that one in Rust cannot.
const UNKNOWN_TYPE: &str = r#"[{"__type__": "foreign", "__value__": 1}]"#;
const NO_LIST: &str = "3";

fn nothing_vanishes(project: Project, program: Program, options: &[&str]) {
    let unreadable = if program == Program::Hello { NO_LIST } else { UNKNOWN_TYPE };
    let project = project.with("CELERIAC_WAIT_FOR_UNKNOWN", "0").with("UNREADABLE", unreadable);
    let worker = project.worker(program, &[&["-c", "1", "--without-mingle"], options].concat());
    let expected = format!("NotRegistered ChordError {}str str str", "InvalidTaskError ".repeat(5));
    assert_eq!(project.in_app("print(send_all())"), expected, "{}", worker.log());
    let failed = |words: &[&str]| {
        output(&project.command(Program::Celeriac, &[&["-b", &project.broker, "failed"], words].concat()))
    };
    let kept = || failed(&["list", "--json"]).matches("\"exception\"").count();
    eventually(DEADLINE, "the kept messages", || (kept() >= 7).then_some(()));
    stop(&worker);
    assert_eq!(kept(), 7, "{}", failed(&["list"]));
    assert!(!project.dir.path().join("unpickled").exists());
    for shown in [failed(&["show", "unknown"]), failed(&["show", "unknown", "--json"])] {
        assert!(shown.contains("<hidden>") && !shown.contains("secret"), "{shown:.2000}");
    }
    assert!(failed(&["show", "unknown", "--arguments"]).contains("secret"));
    assert!(failed(&["show", "yaml", "--arguments"]).contains("[[refused], {}, {}]"));
}

#[test]
fn on_other_brokers_and_pools() {
    nothing_vanishes(Project::on_rabbitmq(APP), Program::Celeriac, &["-P", "threads"]);
    nothing_vanishes(Project::on_postgres(APP), Program::Celeriac, &["-P", "solo"]);
    nothing_vanishes(Project::on_redis(APP).with("OWN_REQUEST", "1"), Program::Celeriac, &[]);
}

mod ci {
    use super::*;

    #[test]
    fn in_python_and_in_rust() {
        nothing_vanishes(Project::on_redis(APP), Program::Celeriac, &[]);
        nothing_vanishes(Project::on_rabbitmq(APP), Program::Hello, &[]);
    }

    #[test]
    fn a_call_of_rust_that_expires_in_its_queue_ends_as_revoked() {
        let mut on_sqlite = Project::on_redis(APP);
        on_sqlite.broker = format!("sqlite:///{}", on_sqlite.dir.path().join("broker.db").display());
        for project in [on_sqlite, Project::on_rabbitmq(APP)] {
            let id = output(&project.command(Program::Hello, &["call", "tasks.echo", "--expires", "0.001"]));
            let _worker = project.worker(Program::Hello, &["--without-mingle"]);
            let end = format!("print(type(app.AsyncResult('{id}').get(60, propagate=False)).__name__)");
            assert_eq!(project.in_app(&end), "TaskRevokedError");
        }
    }
}
