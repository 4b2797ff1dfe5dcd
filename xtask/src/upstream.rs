//! Runs Celery's own integration tests, from its source package, with `pytest --celeriac`.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

use anyhow::{Context, Result};
use celeriac_testkit::{Postgres, RabbitMq, Redis, workspace_root};

use crate::cargo::{output, run};
use crate::setup::setup;
use crate::test::build;

/// The other files start no worker by a fixture, or need Docker or servers at fixed addresses.
const FILES: [&str; 6] = ["tasks", "inspect", "loader", "canvas", "group_chains", "security"];
const PYTEST: &str = "-m pytest --celeriac -p celery.contrib.pytest -p no:ddtrace -p no:django -p no:cacheprovider --timeout 300 -rfEsx";
/// The tests that are left out, by the starts of their names, each with its reason.
const LEFT_OUT: &[(&str, &str)] = &[
    (
        "test_tasks.py::test_tasks::test_revoked_by_headers_simple_canvas",
        "it clears `state.revoked_stamps`, which does not reach the messenger",
    ),
    ("test_tasks.py::test_tasks::test_send_task_without_ignore_result_", NO_SUCCESSES),
    ("test_tasks.py::test_task_redis_result_backend::test_retry_preserves_ignore_result_", NO_SUCCESSES),
];
const NO_SUCCESSES: &str = "these two wait for `state.successful_requests`, which is always empty";
/// The further ones on PostgreSQL.
const LEFT_OUT_ON_POSTGRES: &[(&str, &str)] = &[
    (
        "test_inspect.py::test_Inspect::test_scheduled",
        "it looks for a countdown in a worker, but that waits in its row",
    ),
    (
        "test_canvas.py::test_chain::test_chord_header_id_duplicated_on_rabbitmq_msg_duplication",
        "its duplicate has a property that JSON cannot hold; on Redis it is expected to fail too",
    ),
];

/// The further ones with the results in PostgreSQL.
const LEFT_OUT_WITH_STORE: &[(&str, &str)] = &[
    (
        "test_tasks.py::test_task_redis_result_backend::test_asyncresult_",
        "these two look for a subscription in Redis",
    ),
    (
        "test_canvas.py::test_chord::test_redis_subscribed_channels_leak",
        "it counts the subscriptions in Redis",
    ),
    ("test_canvas.py::test_chord::test_chord_on_error", "it reads the chord's parts from a key of Redis"),
];
/// Most tests that skip themselves without results in Redis only need counted chords, or keep their own notes there.
const FOR_REDIS: [&str; 3] = ["('redis')", "(\"redis\")", "(('redis', 'rpc'))"];

/// The options that precede those of pytest.
#[derive(Default)]
struct Options<'a> {
    has_postgres_broker: bool,
    has_postgres_store: bool,
    program: Option<&'a str>,
    files: Option<&'a str>,
}

/// Runs the tests on RabbitMQ, with their results in Redis, unless the first arguments say otherwise. Runs can overlap.
///
/// # Errors
/// When a test fails.
pub fn upstream(mut args: &[&str]) -> Result<()> {
    let mut options = Options::default();
    loop {
        match args {
            ["--postgresql", rest @ ..] => (options.has_postgres_broker, args) = (true, rest),
            ["--postgresql-results", rest @ ..] => (options.has_postgres_store, args) = (true, rest),
            ["--program", path, rest @ ..] => (options.program, args) = (Some(*path), rest),
            ["--files", names, rest @ ..] => (options.files, args) = (Some(*names), rest),
            _ => return run_files(&options, args),
        }
    }
}

fn run_files(options: &Options<'_>, args: &[&str]) -> Result<()> {
    let python = setup()?;
    let celeriac = match options.program {
        Some(path) => Path::new(path).canonicalize().with_context(|| path.to_owned())?,
        None => build().and_then(|()| Ok(env::current_exe()?.with_file_name("celeriac")))?,
    };
    let source = source(&python)?;
    let redis = Redis::start();
    let postgres = (options.has_postgres_broker || options.has_postgres_store).then(Postgres::start);
    let rabbitmq = (!options.has_postgres_broker).then(RabbitMq::start);
    let database = postgres.as_ref().map(|postgres| postgres.url("postgres")).unwrap_or_default();
    // One test sends a priority, which this broker refuses until the app states their order.
    let broker = rabbitmq.as_ref().map_or(format!("{database}?priority_order=highest_first"), RabbitMq::url);
    let backend = if options.has_postgres_store { database } else { redis.url(0) };
    let plugins = if postgres.is_some() { &["-p", "celeriac.postgres"][..] } else { &[] };
    let mut left_out = LEFT_OUT.to_vec();
    left_out.extend(LEFT_OUT_ON_POSTGRES.iter().filter(|_| options.has_postgres_broker));
    left_out.extend(LEFT_OUT_WITH_STORE.iter().filter(|_| options.has_postgres_store));
    left_out.iter().for_each(|(test, reason)| eprintln!("left out: {test}: {reason}"));
    // Each file has its own process: one stops all workers of the session, and one makes its app sign messages.
    let run_file = |name: &str| {
        run(Command::new(&celeriac)
            .arg("run")
            .arg(&python)
            .args(PYTEST.split(' '))
            .args(plugins)
            .arg(format!("t/integration/test_{name}.py"))
            .args(left_out.iter().map(|(test, _)| format!("--deselect=t/integration/{test}")))
            .args(args)
            .envs([("TEST_BROKER", broker.clone()), ("TEST_BACKEND", backend.clone())])
            .envs([("REDIS_HOST", "127.0.0.1".to_owned()), ("REDIS_PORT", redis.port().to_string())])
            .env("WORKER_LOGLEVEL", "INFO")
            .current_dir(&source))
    };
    let files = options.files.map_or(FILES.to_vec(), |names| names.split(',').collect());
    files.into_iter().map(run_file).collect::<Vec<_>>().into_iter().collect()
}

/// The source of the installed version.
fn source(python: &Path) -> Result<PathBuf> {
    let version =
        output(Command::new(python).args(["-c", "import celery; print(celery.__version__, end='')"]))?;
    let (folder, name) = (workspace_root().join("target/upstream"), format!("celery-{version}"));
    fs::create_dir_all(&folder)?;
    let lock = fs::File::create(folder.join("lock"))?;
    lock.lock()?;
    if !folder.join(&name).exists() {
        let download = "-m pip download --quiet --no-deps --no-binary celery --dest".split(' ');
        run(Command::new(python).args(download).arg(&folder).arg(format!("celery=={version}")))?;
        run(Command::new("tar").args(["xf", &format!("{name}.tar.gz")]).current_dir(&folder))?;
    }
    // Without it, the first traceback in a child's log ends the thread that forwards that log to the tests. In the
    // shared venv it would change the exceptions of all other tests.
    if !folder.join(&name).join("tblib").exists() {
        let install = "-m pip install --quiet --target . -r requirements/extras/tblib.txt".split(' ');
        run(Command::new(python).args(install).current_dir(folder.join(&name)))?;
    }
    let tests = folder.join(&name).join("t/integration");
    // The tests block for longer than the default timeout of redis-py 8, and fail with any worker.
    patch(&tests.join("tasks.py"), "port=port)", "port=port, socket_timeout=None)")?;
    for file in FILES.map(|name| tests.join(format!("test_{name}.py"))).iter().filter(|file| file.exists()) {
        for app in ["manager.app", "app"] {
            let test = format!("not {app}.conf.result_backend.startswith");
            for schemes in FOR_REDIS {
                patch(file, &format!("{test}{schemes}"), &format!("{test}(('redis', 'postgresql'))"))?;
            }
        }
    }
    // Two tests clear their flag after they have sent the task that sets it, so a quick worker fails them.
    for task in ["non_replaced_task", "replaced_task"] {
        let (send, clear) = (format!("res = {task}.delay()"), "assertion_result = False");
        let (old, new) = (format!("{send}\n        {clear}"), format!("{clear}\n        {send}"));
        patch(&tests.join("test_tasks.py"), &old, &new)?;
    }
    // Its failure is expected wherever chords are counted.
    let expects_failure = "xfail(TEST_BACKEND.startswith(";
    let [old, new] =
        ["'redis://'", "('redis://', 'postgresql://')"].map(|urls| format!("{expects_failure}{urls}"));
    patch(&tests.join("test_canvas.py"), &old, &new)?;
    Ok(folder.join(name))
}

/// Leaves a file alone that is patched already, because another run may read it.
fn patch(file: &Path, old: &str, new: &str) -> Result<()> {
    let text = fs::read_to_string(file)?;
    if text.contains(old) {
        fs::write(file, text.replace(old, new))?;
    }
    Ok(())
}
