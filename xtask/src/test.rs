//! Runs the tests against real servers: those in Rust by nextest, beside the doc tests and those of the Python package.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::thread;

use anyhow::{Context, Result, anyhow, ensure};
use celeriac_testkit::{BUILT, FEATURES, SKIPPED, SharedServers, workspace_root};

use crate::cargo::{cargo, output, run};
use crate::setup::{nextest, setup};

const USAGE: &str = "\
usage: cargo xtask test            the quick tests, by the filter in .config/nextest.toml
       cargo xtask test --all      the slow ones too, and the doc tests
       cargo xtask test --python   the tests of the Python package
       cargo xtask test [NAME...] [-E 'package(celeriac-redis)'] [OPTION...]
                                   the Rust tests whose names contain a NAME; the options are those of `cargo nextest run`";

/// Runs the tests that the arguments select.
///
/// # Errors
/// When the tests could not be started, or a name selects none.
pub fn test(args: &[&str]) -> Result<ExitCode> {
    test_with(args, &[])
}

/// The same with further variables for the tests.
///
/// # Errors
/// As [`test()`].
pub fn test_with(args: &[&str], variables: &[(&str, PathBuf)]) -> Result<ExitCode> {
    if args == ["--help"] {
        println!("{USAGE}");
        return Ok(ExitCode::SUCCESS);
    }
    let python = setup()?;
    build()?;
    let mut suites = match args {
        [] => vec![rust("run", &["--profile=quick"])?, python_package(&python)],
        ["--all"] => vec![rust("run", &["--profile=all"])?, python_package(&python), documentation()],
        ["--python"] => vec![python_package(&python)],
        _ => {
            check_names(args)?;
            vec![rust("run", args)?]
        }
    };
    let logs = workspace_root().join("target/test-logs");
    fs::create_dir_all(&logs)?;
    let skipped = logs.join(format!("skipped-{}", std::process::id()));
    // A few tests start the rarer servers by themselves, if they need them at all.
    let servers = SharedServers::start(matches!(args, [] | ["--all"] | [_, _, _, ..]));
    for suite in &mut suites {
        suite.envs(variables.iter().cloned()).envs(servers.variables());
        suite.env("CELERIAC_TEST_PYTHON", &python).env(BUILT, "1").env(SKIPPED, &skipped);
    }
    let have_passed = run_together(suites, &logs)?;
    print_skipped(&skipped);
    if args.is_empty() {
        println!("`cargo xtask test --all` also runs the slow tests.");
    }
    Ok(if have_passed { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Builds the programs and the tests. Another choice of targets would select other features, and compile most crates again.
pub fn build_command() -> Command {
    cargo(["build", "--workspace", FEATURES, "--bins", "--examples", "--tests"])
}

/// Runs [`build_command`].
///
/// # Errors
/// When something does not compile.
pub fn build() -> Result<()> {
    run(&mut build_command())
}

fn rust(verb: &str, args: &[&str]) -> Result<Command> {
    let mut command = nextest()?;
    command.args([verb, "--workspace", FEATURES, "--tests", "--cargo-quiet"]).args(args);
    Ok(command)
}

fn documentation() -> Command {
    cargo(["test", "--workspace", FEATURES, "--doc", "--no-fail-fast", "--quiet"])
}

fn python_package(python: &Path) -> Command {
    let mut command = Command::new(python);
    command.args(["-m", "unittest", "discover", "-s", "tests", "-t", "."]);
    command.current_dir(workspace_root().join("python"));
    command
}

/// A test that was renamed must not drop out of a list unnoticed.
fn check_names(args: &[&str]) -> Result<()> {
    let all = output(&mut rust("list", &["--run-ignored=all", "--message-format=oneline"])?)?;
    for name in args.iter().take_while(|arg| !arg.starts_with('-')) {
        ensure!(all.contains(name), "no test matches `{name}`");
    }
    Ok(())
}

/// Shows the output of the first suite while it runs, and that of the others afterwards. Theirs goes to files, because a
/// process that a test leaves behind would keep a pipe open.
fn run_together(mut suites: Vec<Command>, logs: &Path) -> Result<bool> {
    let mut first = suites.remove(0);
    let others = thread::spawn({
        let log = logs.join(format!("others-{}", std::process::id()));
        move || {
            let (file, mut have_passed) = (fs::File::create(&log)?, true);
            for mut suite in suites {
                have_passed &= suite.stdout(file.try_clone()?).stderr(file.try_clone()?).status()?.success();
            }
            anyhow::Ok((have_passed, fs::read(&log)?))
        }
    });
    let has_passed = first.status().context("cannot start the tests")?.success();
    let (have_passed, log) = others.join().map_err(|_| anyhow!("a thread has panicked"))??;
    print!("{}", String::from_utf8_lossy(&log));
    Ok(has_passed && have_passed)
}

fn print_skipped(file: &Path) {
    let text = fs::read_to_string(file).unwrap_or_default();
    let mut reasons: Vec<_> = text.lines().collect();
    reasons.sort_unstable();
    for same in reasons.chunk_by(|one, other| one == other) {
        println!("{} of the passed tests did nothing here: {}", same.len(), same[0]);
    }
}
