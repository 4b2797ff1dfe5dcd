//! A Python project in a temporary folder, with a broker of its own.

use std::ffi::OsStr;
use std::process::Command;
use std::time::Duration;

use celeriac_testkit::{Process, Python, TempDir, Vhost, cargo_bin, rabbitmq, redis};

/// How long a test waits for anything.
pub const DEADLINE: Duration = Duration::from_secs(120);

/// The program that runs the app.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Program {
    Celeriac,
    Celery,
}

/// The app is `proj.py`. Celery's environment variables give it its broker, and Redis for results.
pub struct Project {
    pub dir: TempDir,
    pub broker: String,
    pub backend: String,
    _vhost: Option<Vhost>,
}

impl Project {
    pub fn on_rabbitmq(app: &str) -> Self {
        let vhost = Vhost::new(rabbitmq());
        Self::new(app, vhost.url(), Some(vhost))
    }

    pub fn on_redis(app: &str) -> Self {
        Self::new(app, redis().fresh_url(), None)
    }

    fn new(app: &str, broker: String, vhost: Option<Vhost>) -> Self {
        let dir = TempDir::new();
        dir.write("proj.py", app);
        Self { dir, broker, backend: redis().fresh_url(), _vhost: vhost }
    }

    /// `celeriac ARGS` or `celery ARGS`.
    pub fn command(&self, program: Program, args: &[&str]) -> Command {
        let mut command = match program {
            Program::Celeriac => self.any_command(cargo_bin("celeriac")),
            Program::Celery => self.any_command("celery"),
        };
        command.args(args);
        command
    }

    /// Any program, in the folder of the project, with the Python of the tests first in `PATH`.
    pub fn any_command(&self, program: impl AsRef<OsStr>) -> Command {
        let python = std::path::PathBuf::from(Python::find().command().get_program());
        let path = format!("{}:{}", python.parent().unwrap().display(), std::env::var("PATH").unwrap());
        let mut command = Command::new(program);
        command.current_dir(self.dir.path()).env("PATH", path).env_remove("VIRTUAL_ENV");
        command.env("CELERY_BROKER_URL", &self.broker).env("CELERY_RESULT_BACKEND", &self.backend);
        command.env("PYTHONUNBUFFERED", "1").env("C_FORCE_ROOT", "1");
        // By these variables, a developer's own accounts and proxies would get the records of the tests.
        for (name, _) in std::env::vars_os() {
            let upper = name.to_string_lossy().to_uppercase();
            if ["OTEL_", "DD_", "SENTRY_", "NEW_RELIC_", "_PROXY"].iter().any(|part| upper.contains(part)) {
                command.env_remove(name);
            }
        }
        command
    }

    /// Starts `-A proj worker -l info OPTIONS` and waits until it is ready.
    pub fn worker(&self, program: Program, options: &[&str]) -> Process {
        let mut command = self.command(program, &["-A", "proj", "worker", "-l", "info"]);
        let worker = Process::start(command.args(options));
        worker.wait_for_line(" ready.", DEADLINE);
        worker
    }

    /// Runs a Python script, which must succeed, and returns its output without the last line break.
    pub fn python(&self, script: &str) -> String {
        let process = Process::start(self.any_command("python").args(["-c", script]));
        assert!(process.wait(DEADLINE).success(), "{}", process.log());
        process.stdout().trim_end().to_owned()
    }
}
