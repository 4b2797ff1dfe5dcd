//! `celeriac run`.

use std::fs;
use std::net::{TcpListener, UdpSocket};

use celeriac_testkit::{Signal, eventually};

use super::{celeriac, expect};
use crate::instrumentation::DDTRACE;
use crate::project::{DEADLINE, Project, start, stop};

const APP: &str = include_str!("../apps/own_command.py");
const OPENTELEMETRY: &str =
    "opentelemetry-instrument --traces_exporter console --metrics_exporter none --logs_exporter none";

#[test]
fn all_commands_get_the_app_as_its_program_configures_it() {
    let project = Project::on_redis(APP);
    let program = |line: &str| celeriac(&project, &format!("run python proj.py {line}"));
    let workers_port = TcpListener::bind("127.0.0.1:0").unwrap();
    let taken = workers_port.local_addr().unwrap().to_string();
    let beat = start(program("beat -l info").env("CELERIAC_HTTP", taken), "beat: Leading");
    assert!(beat.log().contains("Leaving CELERIAC_HTTP to the worker"), "{}", beat.log());
    let line = format!("run {OPENTELEMETRY} python proj.py worker -P solo --without-mingle");
    let worker = start(celeriac(&project, &line).env("OTEL_BSP_SCHEDULE_DELAY", "50"), "run/divide");
    // Only celeriac's worker keeps it.
    eventually(DEADLINE, "the failed task", || {
        expect(&program("failed list"), 0, "").stdout().contains("divide").then_some(())
    });
    expect(&program("schedule list --site a"), 0, "daily");
    let check = expect(&program("check --json --site a"), 0, "celeriac_fast_paths is false");
    serde_json::from_str::<serde_json::Value>(&check.stdout()).unwrap();
    expect(&program("check --wrong"), 2, "No such option");
    expect(&program("schedule --help"), 0, "Usage:");
    let monitor = start(&program("monitor --port=0"), "The monitor is at");
    for process in [monitor, worker, beat] {
        process.signal(Signal::TERM);
        assert!(
            process.wait(DEADLINE).success() && !process.log().contains("take over"),
            "{}",
            process.log()
        );
    }
}

#[test]
fn it_takes_over_behind_launchers() {
    let project = Project::on_redis(APP);
    project.dir.write("sitecustomize.py", "");
    let (agent, statsd) =
        (TcpListener::bind("127.0.0.1:0").unwrap(), UdpSocket::bind("127.0.0.1:0").unwrap());
    let ddtrace = DDTRACE
        .replace("{port}", &agent.local_addr().unwrap().port().to_string())
        .replace("{statsd}", &statsd.local_addr().unwrap().port().to_string());
    std::thread::spawn(move || agent.incoming().for_each(drop));
    // New Relic's agent has no licence key, so it connects to nothing.
    for launcher in [&ddtrace, "newrelic-admin run-program", r#"sh -c 'PYTHONPATH=.:$PYTHONPATH "$@"' sh"#] {
        expect(
            &celeriac(&project, &format!("run env {launcher} python -m celery --help")),
            0,
            "celeriac's worker",
        );
    }
}

#[test]
fn the_worker_outlasts_a_cleaner_of_temporary_files() {
    let app = "import celery, importlib, sys
app = celery.Celery()
@app.task(name='is_ours')
def is_ours():
    importlib.invalidate_caches()
    import celeriac.resumable.queries
    return 'celeriac.child' in sys.modules
@celery.signals.worker_ready.connect
def note(**_):
    with open('ready.notes', 'a') as notes: print('.', file=notes)";
    let project = Project::on_redis(app);
    let folder = project.dir.path().join("tmp");
    let clean = || {
        let _ = fs::remove_dir_all(&folder);
        fs::create_dir(&folder).unwrap();
    };
    clean();
    let mut command = celeriac(&project, "run celery -A proj worker -l info -c 1 --without-mingle");
    let worker = start(command.env("TMPDIR", &folder), " ready.");
    clean();
    assert_eq!(project.in_app("print(is_ours.delay().get(60))"), "True");
    clean();
    worker.signal(Signal::HUP);
    project.wait_for_notes("ready", 2);
    assert_eq!(project.in_app("print(is_ours.delay().get(60))"), "True");
    stop(&worker);
}

#[test]
fn it_says_where_it_cannot_take_over() {
    let project = Project::on_redis(APP);
    project.dir.write("waits.py", "import signal; signal.pause()");
    for (line, reason) in [
        ("python -I waits.py", "remove -I or -E"),
        ("sh -c 'PYTHONPATH=. python waits.py; exit'", "PYTHONPATH was reset"),
        ("python -c 'import proj, celery.beat as b; b.Service(proj.app).start()'", "own beat service"),
    ] {
        start(&celeriac(&project, &format!("run {line}")), reason);
    }
}
