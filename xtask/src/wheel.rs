//! The ways to install celeriac with pip. Each is tried in a new virtual environment, with the example app.

use std::ffi::OsStr;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use celeriac_testkit::{Process, Signal, TempDir, workspace_root};

use crate::cargo::{output, run};
use crate::setup::{setup, tools};

const USAGE: &str = "usage: cargo xtask wheel [--debug | --git | --release]";
const DEADLINE: Duration = Duration::from_secs(60);

/// Installs celeriac in the ways that the arguments choose.
///
/// # Errors
/// When it does not build, install or run.
pub fn wheel(args: &[&str]) -> Result<()> {
    match args {
        [] => from_checkout("pip"),
        ["--debug"] => from_checkout("dev"),
        // pip compiles the last commit in a clone of its own, so this shows how long a new user waits.
        ["--git"] => Environment::new()?.try_out(format!("git+file://{}", workspace_root().display()), None),
        ["--release"] => Environment::new()?.try_out(manylinux()?, None),
        _ => bail!("{USAGE}"),
    }
}

/// Installs the checkout, and a wheel that pip makes of it.
fn from_checkout(profile: &str) -> Result<()> {
    let (environment, wheels) = (Environment::new()?, TempDir::new());
    environment.try_out(workspace_root(), Some(profile))?;
    run(environment.pip("wheel", Some(profile)).arg("--wheel-dir").arg(wheels.path()).arg(workspace_root()))?;
    Environment::new()?.try_out(only_file(wheels.path())?, None)
}

/// Builds a wheel with all brokers for every Linux with glibc 2.17 or newer, into `target/dist`.
fn manylinux() -> Result<PathBuf> {
    let python = tools("maturin", "xtask/wheel-requirements.txt")?;
    let folder = workspace_root().join("target/dist");
    if folder.exists() {
        fs::remove_dir_all(&folder)?;
    }
    let mut maturin = Command::new(python.with_file_name("maturin"));
    maturin
        .args([
            "build",
            "--profile=release",
            "--features=gcpubsub,sqs",
            "--zig",
            "--compatibility",
            "manylinux2014",
            "--out",
        ])
        .arg(&folder);
    run(maturin.env("CARGO_ZIGBUILD_PYTHON_PATH", python).current_dir(workspace_root()))?;
    only_file(&folder)
}

fn only_file(folder: &Path) -> Result<PathBuf> {
    Ok(fs::read_dir(folder)?.next().context("no wheel was built")??.path())
}

/// A virtual environment with Celery. It is not activated.
struct Environment(TempDir);

impl Environment {
    fn new() -> Result<Self> {
        let environment = Self(TempDir::new());
        run(Command::new(setup()?).args(["-m", "venv"]).arg(environment.0.path().join("venv")))?;
        run(environment.pip("install", None).args(["--no-compile", "celery[sqlalchemy]"]))?;
        Ok(environment)
    }

    fn program(&self, name: &str) -> Command {
        let mut program = Command::new(self.0.path().join("venv/bin").join(name));
        program.env_remove("VIRTUAL_ENV").current_dir(self.0.path());
        program
    }

    /// `profile` is cargo's.
    fn pip(&self, command: &str, profile: Option<&str>) -> Command {
        let mut pip = self.program("pip");
        pip.args([command, "--quiet", "--disable-pip-version-check"]);
        pip.envs(profile.map(|profile| ("MATURIN_PEP517_ARGS", format!("--profile {profile}"))));
        pip
    }

    /// Installs celeriac, and has it run the tasks of the example.
    fn try_out(&self, source: impl AsRef<OsStr>, profile: Option<&str>) -> Result<()> {
        let begun = Instant::now();
        run(self.pip("install", profile).arg(&source))?;
        let took = begun.elapsed();

        let module =
            output(self.program("python").args(["-c", "import celeriac; print(celeriac.__version__)"]))?;
        let command = output(self.program("python").args(["-m", "celeriac", "--version"]))?;
        ensure!(
            command.split(' ').nth(1) == Some(module.trim()),
            "the module is {module}, the command {command}"
        );

        self.0.write("words.py", fs::read(workspace_root().join("examples/python_app/words.py"))?);
        self.0.write("text", "root leaf root");
        let worker = Process::start(self.program("celeriac").args(["-A", "words", "worker", "-l", "info"]));
        worker.wait_for_line(" ready.", DEADLINE);
        let counted =
            output(self.program("python").args(["words.py", "text"])).with_context(|| worker.log())?;
        ensure!(counted.split_whitespace().eq(["2", "root", "1", "leaf"]), "the app printed {counted}");
        worker.signal(Signal::TERM);
        ensure!(worker.wait(DEADLINE).success(), "the worker does not end in order:\n{}", worker.log());
        eprintln!("{} installs in {took:.0?} and runs an app", source.as_ref().display());
        Ok(())
    }
}
