//! A new virtual environment, in which celeriac is installed and runs the example app.

use std::ffi::{OsStr, OsString};
use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use celeriac_testkit::{Process, Signal, TempDir};

use super::portable::python;
use crate::cargo::{output, run};
use crate::files::workspace_file;

/// Long enough for an emulated debug build on a busy machine.
const DEADLINE: Duration = Duration::from_secs(300);
const VERSION: &str = env!("CARGO_PKG_VERSION");
const HAND_OVER: &str = "celeriac: handing over to Celery's worker";

/// A virtual environment with Celery. It is not activated.
pub struct Environment {
    folder: TempDir,
    variables: Vec<(&'static str, OsString)>,
}

impl Environment {
    pub fn new() -> Result<Self> {
        let environment = Self { folder: TempDir::new(), variables: Vec::new() };
        run(Command::new(python()?).args(["-m", "venv"]).arg(environment.folder.path().join("venv")))?;
        run(environment.pip().args(["--no-compile", "celery[sqlalchemy]"]))?;
        Ok(environment)
    }

    /// Sets a variable for all programs of the environment.
    pub fn with(mut self, name: &'static str, value: impl Into<OsString>) -> Self {
        self.variables.push((name, value.into()));
        self
    }

    /// Installs celeriac from what pip accepts, and has it run the tasks of the example.
    pub fn try_source(&self, source: impl AsRef<OsStr>) -> Result<()> {
        let log = self.run_app(source.as_ref())?;
        ensure!(!log.contains(HAND_OVER), "the worker is Celery's:\n{log}");
        Ok(())
    }

    /// The same for a wheel of any platform that this machine can execute. It must have the cloud brokers.
    pub fn try_wheel(&self, wheel: &Path) -> Result<()> {
        // pip reads the platform from the name alone.
        let renamed = self.folder.path().join(format!("celeriac-{VERSION}-py3-none-any.whl"));
        fs::copy(wheel, &renamed)?;
        self.try_source(renamed)?;
        // The error for an unknown broker lists those of the build.
        let error = self.program("celeriac").args(["-b", "unknown://", "status"]).output()?.stderr;
        let error = String::from_utf8_lossy(&error);
        ensure!(error.contains("sqs://") && error.contains("gcpubsub://"), "a broker is missing: {error}");
        Ok(())
    }

    /// Installs the pure Python wheel, and has Celery's worker run the tasks of the example.
    pub fn try_hand_over(&self, wheel: &Path) -> Result<()> {
        let log = self.run_app(wheel.as_os_str())?;
        ensure!(log.matches(HAND_OVER).count() == 1, "the hand-over is not announced once:\n{log}");
        Ok(())
    }

    /// Returns the worker's log.
    fn run_app(&self, source: &OsStr) -> Result<String> {
        let begun = Instant::now();
        run(self.pip().arg("--force-reinstall").arg(source))?;
        let took = begun.elapsed();

        let module =
            output(self.program("python").args(["-c", "import celeriac; print(celeriac.__version__)"]))?;
        let command = output(self.program("python").args(["-m", "celeriac", "--version"]))?;
        ensure!(
            module.trim() == VERSION && command.split(' ').nth(1) == Some(VERSION),
            "the workspace is {VERSION}, the module {module}, the command {command}"
        );

        self.folder.write("words.py", workspace_file("examples/python_app/words.py"));
        self.folder.write("text", "root leaf root");
        let arguments = ["-A", "words", "worker", "-l", "info", "-c", "2"];
        let worker = Process::start(self.program("celeriac").args(arguments));
        worker.wait_for_line(" ready.", DEADLINE);
        let counted =
            output(self.program("python").args(["words.py", "text"])).with_context(|| worker.log())?;
        ensure!(counted.split_whitespace().eq(["2", "root", "1", "leaf"]), "the app printed {counted}");
        worker.signal(Signal::TERM);
        ensure!(worker.wait(DEADLINE).success(), "the worker does not exit cleanly:\n{}", worker.log());
        eprintln!("{} installs in {took:.0?} and runs an app", source.display());
        Ok(worker.log())
    }

    fn program(&self, name: &str) -> Command {
        let mut program = Command::new(self.folder.path().join("venv/bin").join(name));
        program.env_remove("VIRTUAL_ENV").envs(self.variables.clone()).current_dir(self.folder.path());
        program
    }

    fn pip(&self) -> Command {
        let mut pip = self.program("pip");
        pip.args(["install", "--quiet", "--disable-pip-version-check"]);
        pip
    }
}
