//! Runs the checks that are too long for `.ci/run`, step by step, and remembers their outcomes.

mod record;
mod steps;

use std::fs::{self, File};
use std::hash::{BuildHasher, DefaultHasher, Hash, Hasher, RandomState};
use std::io::Write;
use std::path::Path;
use std::process::{Command, ExitCode};
use std::time::Instant;

use anyhow::{Context, Result};
use celeriac_testkit::workspace_root;

use self::record::{HEAD, Record};
use self::steps::{COMMON, LONG, QUARTER, SAMPLES, Step};
use crate::bench::table::print;
use crate::cargo::{cargo, output};

const USAGE: &str = "\
usage: cargo xtask verify                    the short steps, and samples of the long ones
       cargo xtask verify --full             the short steps and the long ones
       cargo xtask verify STEP...            only these
       cargo xtask verify [--full] --table   the last outcome of each step
       cargo xtask verify [--full] --list    the names of the steps
After an interruption, the same command runs the steps that are left.
The outcomes and the log of each step are in target/verify.";
/// How much of the log of a failed command is shown.
const LAST_LINES: usize = 40;

/// Runs the steps that the arguments name, also after one has failed, and prints the table.
///
/// # Errors
/// When a step is unknown, another run is under way, or the record cannot be written.
pub fn verify(args: &[&str]) -> Result<ExitCode> {
    let folder = workspace_root().join("target/verify");
    let (rest, args) = match args {
        ["--full", args @ ..] | [args @ .., "--full"] => (LONG, args),
        _ => (SAMPLES, args),
    };
    let all: Vec<_> = COMMON.iter().chain(rest).map(|step| step.name).collect();
    match args {
        ["--help"] => {
            println!("{USAGE}");
            for (title, steps) in [("Always", COMMON), ("Without --full", SAMPLES), ("With --full", LONG)] {
                println!("\n{title}:");
                steps.iter().for_each(|step| println!("  {:<19}{}", step.name, step.purpose));
            }
        }
        ["--list"] => println!("{}", all.join("\n")),
        ["--table"] => print(&HEAD, &Record::open(&folder)?.rows(&all)),
        [] => return run(&all, &folder),
        names => return run(names, &folder),
    }
    Ok(ExitCode::SUCCESS)
}

fn run(names: &[&str], folder: &Path) -> Result<ExitCode> {
    names.iter().try_for_each(|name| find(name).map(drop))?;
    fs::create_dir_all(folder)?;
    let lock = File::options().read(true).append(true).create(true).open(folder.join("lock"))?;
    lock.try_lock()
        .context("another `cargo xtask verify`, or a step that has outlived it, runs in this checkout")?;
    let mut record = Record::open(folder)?;
    let left = record.begin(names, &revision()?)?;
    if left.len() < names.len() {
        println!("Resuming: {} of {} steps are left.", left.len(), names.len());
    }
    for name in left {
        let (revision, start, log) = (revision()?, Instant::now(), folder.join(format!("{name}.log")));
        println!("{name}: running, see {}", log.display());
        let has_passed = passes(find(name)?, &log, &lock)?;
        let seconds = start.elapsed().as_secs();
        record.finish(name, &revision, has_passed, seconds)?;
        println!("{name}: {} after {seconds} s", if has_passed { "passed" } else { "FAILED" });
    }
    println!();
    print(&HEAD, &record.rows(names));
    Ok(if record.have_passed(names) { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

fn find(name: &str) -> Result<&'static Step> {
    let step = [COMMON, SAMPLES, LONG].into_iter().flatten().find(|step| step.name == name);
    step.with_context(|| format!("there is no step {name}; `cargo xtask verify --help` lists them"))
}

/// Each command is a process, so that its panic ends only that command and its servers.
fn passes(step: &Step, log: &Path, lock: &File) -> Result<bool> {
    let (mut file, mut has_passed) = (File::create(log)?, true);
    for line in step.commands {
        let line = line.replace(QUARTER, &(1 + RandomState::new().hash_one(0) % 4).to_string());
        writeln!(file, "$ cargo xtask {line}")?;
        let mut command = cargo(["xtask"]);
        command.args(line.split(' ')).envs(step.variables.iter().copied());
        // As its empty input, the lock lasts as long as the command, even if this process is killed.
        command.stdin(lock.try_clone()?);
        if !command.stdout(file.try_clone()?).stderr(file.try_clone()?).status()?.success() {
            has_passed = false;
            let text = String::from_utf8_lossy(&fs::read(log)?).into_owned();
            let lines: Vec<_> = text.lines().collect();
            println!(
                "cargo xtask {line}:\n    {}",
                lines[lines.len().saturating_sub(LAST_LINES)..].join("\n    ")
            );
        }
    }
    Ok(has_passed)
}

/// The commit, and after a `+` the hash of the changes to it. An outcome counts only for the source that had it.
fn revision() -> Result<String> {
    let git = |line: &str| output(Command::new("git").args(line.split(' ')).current_dir(workspace_root()));
    let commit = git("rev-parse --short=8 HEAD")?.trim().to_owned();
    let changed =
        git("diff HEAD --name-only --no-renames -z")? + &git("ls-files --others --exclude-standard -z")?;
    if changed.is_empty() {
        return Ok(commit);
    }
    let mut hasher = DefaultHasher::new();
    for file in changed.split_terminator('\0') {
        (file, fs::read(workspace_root().join(file)).ok()).hash(&mut hasher);
    }
    Ok(format!("{commit}+{:06x}", hasher.finish() >> 40))
}
