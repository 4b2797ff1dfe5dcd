//! Runs the tests against real servers: several suites at once, each with a log of its own.

mod selection;
mod suite;
mod tally;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::sync::{Mutex, PoisonError};
use std::thread::{self, available_parallelism};
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use celeriac_testkit::{AMQP_MANAGEMENT, AMQP_URL, BUILT, FEATURES, RabbitMq, workspace_root};

use self::selection::{Selection, USAGE};
use self::suite::Suite;
use self::tally::Tally;
use crate::cargo::{cargo, run};
use crate::setup::setup;

/// How many tests of one suite run at once. Most of them wait for a server or a timeout.
const THREADS: usize = 4;

/// Runs the tests that the arguments select, and prints what passed, failed and was skipped.
///
/// # Errors
/// When the tests could not be started, or a filter selects none.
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
    let selection = Selection::parse(args)?;
    let python = setup()?;
    build()?;
    let mut suites = selection.apply(suite::discover(&python)?)?;

    let started = Instant::now();
    let logs = workspace_root().join("target/test-logs");
    fs::create_dir_all(&logs)?;
    eprintln!("running {} suites; their logs are in {}", suites.len(), logs.display());
    let rabbitmq = RabbitMq::start();
    for suite in &mut suites {
        suite
            .command
            .envs(variables.iter().cloned())
            .env(AMQP_URL, rabbitmq.url())
            .env(AMQP_MANAGEMENT, format!("http://127.0.0.1:{}", rabbitmq.management_port()))
            .env("RUST_TEST_THREADS", THREADS.to_string())
            .env("CELERIAC_TEST_PYTHON", &python)
            .env(BUILT, "1");
    }
    let total = run_all(suites, &logs, selection.shows_output())?;

    print!("\n{}", total.details());
    println!("{total} in {} s", started.elapsed().as_secs());
    if selection.is_quick() {
        println!("`cargo xtask test --all` also runs the slow suites.");
    }
    // A test that was renamed must not drop out of a list unnoticed.
    for filter in selection.filters() {
        ensure!(total.names().any(|name| name.contains(filter)), "no test matches `{filter}`");
    }
    Ok(if total.has_failures() { ExitCode::FAILURE } else { ExitCode::SUCCESS })
}

/// Builds the programs of the workspace. Another choice of them would have cargo compile most of it again.
///
/// # Errors
/// When something does not compile.
pub fn build() -> Result<()> {
    run(&mut cargo(["build", "--workspace", FEATURES, "--bins", "--examples"]))
}

/// Runs one suite for each processor at a time, in the given order.
fn run_all(suites: Vec<Suite>, logs: &Path, shows_output: bool) -> Result<Tally> {
    let waiting = Mutex::new(suites.into_iter());
    let next = || waiting.lock().unwrap_or_else(PoisonError::into_inner).next();
    let work =
        || std::iter::from_fn(next).map(|suite| run_one(suite, logs, shows_output)).sum::<Result<Tally>>();
    thread::scope(|scope| {
        let count = available_parallelism().map_or(2, usize::from);
        let threads: Vec<_> = (0..count).map(|_| scope.spawn(work)).collect();
        threads.into_iter().map(|thread| thread.join().ok().context("a thread panicked")?).sum()
    })
}

fn run_one(Suite { name, mut command, .. }: Suite, logs: &Path, shows_output: bool) -> Result<Tally> {
    let started = Instant::now();
    let (succeeded, log) =
        run_logged(&mut command, &logs.join(format!("{name}.log"))).with_context(|| name.clone())?;
    let tally = Tally::read(&name, &log, succeeded);
    if shows_output || tally.has_failures() {
        print!("{log}");
    }
    if !tally.is_empty() {
        println!("{name:<28} {:>4} s  {tally}", started.elapsed().as_secs());
    }
    Ok(tally)
}

/// The output goes to a file, because a process that a test leaves behind would keep a pipe open.
fn run_logged(command: &mut Command, path: &Path) -> Result<(bool, String)> {
    let file = fs::File::create(path)?;
    let status = command.stdout(file.try_clone()?).stderr(file).status()?;
    Ok((status.success(), String::from_utf8_lossy(&fs::read(path)?).into_owned()))
}
