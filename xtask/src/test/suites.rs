//! The tests that may need servers: those in Rust by nextest, beside those of the Python package.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};
use std::{fs, thread};

use anyhow::{Context, Result, ensure};
use celeriac_testkit::{BUILT, SKIPPED, SharedServers, WITH_CLOUDS, WITHOUT_CLOUDS, workspace_root};
use rustix::process::{Pid, Signal, kill_process};

use super::build::{build, build_with_clouds};
use crate::cargo::{beside, output};
use crate::setup::{nextest, setup};

/// unittest has no timeout of its own.
const DEADLINE: Duration = Duration::from_secs(30 * 60);

/// Runs the tests of a profile of `.config/nextest.toml`, or those of them that the arguments select. Returns whether
/// they have passed.
///
/// # Errors
/// When the tests could not be started, or a name selects none.
pub fn passes(profile: &str, args: &[&str], variables: &[(&str, PathBuf)]) -> Result<bool> {
    let (built, python) = beside(if profile == "clouds" { build_with_clouds } else { build }, setup);
    let python = built.and(python)?;
    check_names(profile, args)?;
    // A test starts a server by itself if none is shared.
    let (servers, folder) = match (profile, args) {
        // `versions.rs` runs this tier of the Python package.
        ("ci", []) => (SharedServers::start().with_postgres().with_redis_cluster(), None),
        ("long", []) => (SharedServers::start().with_postgres().with_redis_cluster(), Some("tests/long")),
        ("clouds", []) => (SharedServers::start().with_clouds(), None),
        _ => (SharedServers::start(), None),
    };
    let logs = workspace_root().join("target/test-logs");
    fs::create_dir_all(&logs)?;
    let [skipped, log] =
        ["skipped", "python"].map(|name| logs.join(format!("{name}-{}", std::process::id())));
    let mut in_rust = rust("run", profile)?;
    in_rust.args(args).envs(variables.iter().cloned()).envs(servers.variables());
    in_rust.env("CELERIAC_TEST_PYTHON", &python).env(BUILT, "1").env(SKIPPED, &skipped);
    let (in_rust, in_python) = beside(
        || in_rust.status().context("cannot start the tests"),
        || folder.map_or(Ok(true), |folder| passes_with_log(python_package(&python, folder), &log)),
    );
    print!("{}", take(&log));
    print_skipped(&take(&skipped));
    Ok(in_rust?.success() & in_python?)
}

/// The tests in a folder of the Python package. Those in `tests` leave out `tests/long`, which is no package.
pub fn python_package(python: &Path, folder: &str) -> Command {
    let mut command = Command::new(python);
    command.args(["-X", "faulthandler", "-m", "unittest", "discover", "-s", folder]);
    command.current_dir(workspace_root().join("python"));
    if folder == "tests" {
        command.args(["-t", "."]);
    }
    command
}

/// nextest, with a profile of `.config/nextest.toml`.
pub(super) fn rust(verb: &str, profile: &str) -> Result<Command> {
    let mut command = nextest()?;
    command.args([verb, "--profile", profile, "--tests", "--cargo-quiet"]);
    command.args(if profile == "clouds" { WITH_CLOUDS } else { WITHOUT_CLOUDS });
    Ok(command)
}

/// A test that was renamed must not drop out of a list unnoticed.
fn check_names(profile: &str, args: &[&str]) -> Result<()> {
    let all = output(rust("list", profile)?.args(["--run-ignored=all", "--message-format=oneline"]))?;
    for name in args.iter().take_while(|arg| !arg.starts_with('-')) {
        ensure!(all.contains(name), "no test matches `{name}`; those of SQS and Pub/Sub need --clouds");
    }
    Ok(())
}

/// The output goes to a file, because a process that a test leaves behind would keep a pipe open.
pub(super) fn passes_with_log(mut suite: Command, log: &Path) -> Result<bool> {
    let file = fs::File::create(log)?;
    let (mut process, start) = (suite.stdout(file.try_clone()?).stderr(file).spawn()?, Instant::now());
    while process.try_wait()?.is_none() {
        if start.elapsed() > DEADLINE {
            eprintln!("{suite:?} still runs after {DEADLINE:?}");
            // Python then prints the stack of each thread.
            kill_process(Pid::from_child(&process), Signal::ABORT)?;
            break;
        }
        thread::sleep(Duration::from_millis(100));
    }
    Ok(process.wait()?.success())
}

/// Reads and removes a file, which may be missing.
pub(super) fn take(file: &Path) -> String {
    let content = fs::read(file).unwrap_or_default();
    let _ = fs::remove_file(file);
    String::from_utf8_lossy(&content).into_owned()
}

fn print_skipped(text: &str) {
    let mut reasons: Vec<_> = text.lines().collect();
    reasons.sort_unstable();
    for same in reasons.chunk_by(|one, other| one == other) {
        println!("{} of the passed tests did nothing here: {}", same.len(), same[0]);
    }
}
