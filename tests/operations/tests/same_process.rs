//! A program sees the same process as under Celery: at the interpreter's start, at its import, in fork hooks, in a task
//! and in receivers.

use std::collections::BTreeSet;
use std::fs;
use std::process::Command;

use celeriac_testkit::{Marked, Signal, cargo_bin, eventually, workspace_root};

use crate::project::{DEADLINE, Program, Project, output, start, stop};

/// The rows of the manual's table, which has the reasons, and the notes that each one allows to differ. A note is
/// `MOMENT: -FACT: VALUE` if only Celery has it, and has a `+` if only celeriac does.
const DIFFERENCES: &[(&str, &[&str])] = &[
    ("`sitecustomize`", &["start: ±script's folder", "start: ±command", "start: ±name", "start: +inherited"]),
    ("title", &["+title"]),
    ("`sys.path`", &["+path: FOLDER"]),
    ("modules", &["+module"]),
    ("stack", &["±outer frame"]),
    ("threads", &["task: ±native threads", "task: +thread: Jobs"]),
    ("signal handlers", &["±handler: SIGTRAP", "task: ±handler: SIGURG", "task: ±handler: SIGUSR2"]),
    ("`worker_before_create_process`", &["worker_before_create_process: ±sender"]),
];

const APP: &str = "
import sitecustomize
sitecustomize.watch()
import celery
app = celery.Celery('proj')
@app.task(name='look')
def look(): sitecustomize.look('task')
";
const OWN_REQUEST: &str = "
@app.task(Request=type('Own', (celery.utils.imports.symbol_by_name(celery.Task.Request),), {}))
def other(): pass
";

fn project(more: &str) -> Project {
    let project = Project::on_redis(&format!("{APP}{more}"));
    fs::create_dir(project.dir.path().join("site")).unwrap();
    project.dir.write("site/sitecustomize.py", include_str!("apps/introspection.py"));
    project
}

fn wait_for(project: &Project, moment: &str) {
    eventually(DEADLINE, moment, || project.notes("seen").into_iter().find(|note| note.starts_with(moment)));
}

fn run_task(project: &Project) {
    project.python("import celery\ncelery.Celery().send_task('look')");
    wait_for(project, "task_postrun");
}

fn seen_in_worker(program: Program, pool: &str, more: &str) -> BTreeSet<String> {
    let project = project(more);
    let mut command = project.line(program, &format!("worker -l info -c 1 --without-mingle -P {pool}"));
    let worker = start(command.env("PYTHONPATH", "site"), " ready.");
    run_task(&project);
    wait_for(&project, "heartbeat_sent");
    stop(&worker);
    project.notes("seen").iter().map(|note| note.replace(&format!("'{pool}'"), "POOL")).collect()
}

fn unexplained(celerys: &BTreeSet<String>, ours: &BTreeSet<String>) -> Vec<String> {
    let differing = celerys.symmetric_difference(ours).filter_map(|note| {
        let sign = if ours.contains(note) { "+" } else { "-" };
        let note = note.replacen(": ", &format!(": {sign}"), 1);
        let mut allowed = DIFFERENCES.iter().flat_map(|(_, notes)| *notes);
        (!allowed.any(|part| note.contains(&part.replace('±', sign)))).then_some(note)
    });
    differing.collect()
}

fn compare(pool: &str, more: &str) {
    let [celerys, ours] = [Program::Celery, Program::Celeriac].map(|one| seen_in_worker(one, pool, more));
    let found = unexplained(&celerys, &ours);
    assert!(found.is_empty(), "{pool}{more}: {found:#?}");
}

#[test]
fn with_a_request_class_of_the_app() {
    compare("prefork", OWN_REQUEST);
}

/// They have other threads and processes by design.
#[test]
fn in_the_pools_that_celery_lacks() {
    let celerys = seen_in_worker(Program::Celery, "threads", "");
    for pool in ["asyncio", "spawn"] {
        let mut found = unexplained(&celerys, &seen_in_worker(Program::Celeriac, pool, ""));
        let facts = ["__main__", "loader", "script", "blocked", "inherited", "path", "module: celery.app."];
        found.retain(|note| {
            let (moment, rest) = note.split_once(": ").unwrap();
            moment != "start" && facts.iter().any(|fact| rest[1..].starts_with(fact))
        });
        assert!(found.is_empty(), "{pool}: {found:#?}");
    }
}

#[test]
fn in_the_other_commands() {
    let seen = |program, line| {
        let project = project("import os\nos._exit(0)");
        project.line(program, line).env("PYTHONPATH", "site").output().unwrap();
        BTreeSet::from_iter(project.notes("seen"))
    };
    for line in ["beat", "report", "inspect ping"] {
        let found = unexplained(&seen(Program::Celery, line), &seen(Program::Celeriac, line));
        assert!(found.is_empty(), "{line}: {found:#?}");
    }
    for line in ["check", "schedule list"] {
        let is_script = |note: &String| note.contains("__file__=/") && note.ends_with("/bin/celery");
        assert!(seen(Program::Celeriac, line).iter().any(is_script), "{line}");
    }
}

#[test]
fn in_the_background_and_after_a_restart() {
    struct Cleanup<'a>(&'a Project);
    impl Drop for Cleanup<'_> {
        fn drop(&mut self) {
            Marked::find("CELERY_BROKER_URL", &self.0.broker).into_iter().for_each(Marked::kill);
        }
    }
    for words in ["worker --detach", "multi start w"] {
        let project = project("").with("CELERIAC_PROGRAM", cargo_bin("celeriac").display().to_string());
        let _cleanup = Cleanup(&project);
        let line =
            format!("-Bm celeriac -A proj {words} -c 1 --pidfile=w.pid --logfile=w.log --without-mingle");
        let path = format!("site:{}/python", workspace_root().display());
        output(project.any_command("python").args(line.split(' ')).env("PYTHONPATH", path));
        run_task(&project);
        fs::remove_file(project.dir.path().join("seen.notes")).unwrap();
        let id = fs::read_to_string(project.dir.path().join("w.pid")).unwrap().trim().parse().unwrap();
        Marked { id, parent: 0 }.signal(Signal::HUP);
        wait_for(&project, "worker_ready");
        run_task(&project);
        let seen = project.notes("seen").join("\n");
        for part in ["task: name: python", "task: __main__: __file__=/", "/python', '-m', 'celery', "] {
            assert!(seen.contains(part), "{words}: {part}");
        }
        for name in ["CELERIAC_DETACHED", "CELERIAC_AS_MODULE", "CELERY_WORKER_EXECUTABLE"] {
            assert!(!seen.contains(&format!("task: variable: {name}")), "{words}: {name}");
        }
    }
}

#[test]
fn scripts_find_the_worker_and_stop_it() {
    let project = Project::on_redis("import celery\napp = celery.Celery()");
    let worker = project.worker(Program::Celeriac, &["-c", "1", "--without-mingle"]);
    let find = |words: &[&str]| {
        let ids = output(Command::new("pgrep").args(words));
        let mut own = Marked::find("CELERY_BROKER_URL", &project.broker);
        own.retain(|process| ids.lines().any(|id| id == process.id.to_string()));
        own
    };
    for (words, count) in [
        (["-x", "celery"], 2),
        (["-f", "bin/celery -A proj worker"], 2),
        (["-f", "/celeriac -A proj worker -l info"], 2),
        (["-f", "celeryd.*MainProcess"], 1),
        (["-x", "celeriac"], 1),
        (["-f", "celeriac messenger.*proj worker"], 1),
    ] {
        eventually(DEADLINE, words[1], || (find(&words).len() == count).then_some(()));
    }
    find(&["-x", "celery"]).into_iter().for_each(|process| process.signal(Signal::TERM));
    assert!(worker.wait(DEADLINE).success() && worker.log().contains("Warm shutdown"), "{}", worker.log());
}

#[test]
fn scripts_find_the_scheduler() {
    let project = Project::on_redis("import celery\napp = celery.Celery()");
    let beat = start(&project.line(Program::Celeriac, "beat -l info"), "beat: Leading");
    for pattern in ["bin/celery -A proj beat", "/celeriac -A proj beat"] {
        let ids = output(Command::new("pgrep").args(["-f", pattern]));
        assert!(ids.lines().any(|id| id == beat.id().to_string()), "{pattern}");
    }
    stop(&beat);
}

#[test]
fn each_frame_below_a_task_has_a_module_and_source() {
    let installed = format!("PYTHONPATH={}/python", workspace_root().display());
    for pool in ["prefork", "spawn", "solo", "threads", "asyncio", "gevent", "eventlet"] {
        for launcher in ["$0", "$0 run celery", &format!("env {installed} python start.py")] {
            walk_the_stack(&format!("{launcher} -A proj worker -P {pool}"));
        }
    }
}

fn walk_the_stack(line: &str) {
    let project = Project::on_redis(include_str!("apps/frames.py"));
    let project = project.with("CELERIAC_PROGRAM", cargo_bin("celeriac").display().to_string());
    project
        .dir
        .write("start.py", "import celeriac, celery.__main__\nceleriac.install()\ncelery.__main__.main()");
    let mut command = project.any_command("sh");
    command.args(["-c", &format!("exec {line} -l info -c 1 --without-mingle")]).arg(cargo_bin("celeriac"));
    let worker = start(&command, " ready.");
    assert_eq!(project.in_app("print(unknown_frames.delay().get(60))"), "[]", "{line}");
    stop(&worker);
}

#[test]
fn a_signal_during_the_fork_hooks_does_not_end_the_child() {
    let hook = "import os\nos.register_at_fork(after_in_child=lambda: os.kill(os.getpid(), 15))";
    assert!(
        seen_in_worker(Program::Celeriac, "prefork", hook)
            .contains("task: process: ('ForkPoolWorker-1', True)")
    );
}

#[test]
fn in_the_other_pools() {
    for pool in ["solo", "threads", "gevent", "eventlet"] {
        compare(pool, "");
    }
}

#[test]
fn in_prefork() {
    compare("prefork", "");
    let manual = fs::read_to_string(workspace_root().join("docs/reference/processes.md")).unwrap();
    for (row, _) in DIFFERENCES {
        assert!(manual.contains(&format!("\n| {row} |")), "{row}");
    }
}

mod ci {
    use super::*;

    #[test]
    fn the_frames_of_the_script_have_a_module_and_source() {
        walk_the_stack("$0 -A proj worker");
    }
}
