//! The example `hello` on Redis, in a cluster with Python's workers and clients.

mod canvas;
mod chords;
mod cluster;
mod failover;
mod faults;
mod mixed;
mod outages;
mod results;

use celeriac_testkit::{CeleryWorker, PYAPP, Process};

use crate::project::{Program, Project};

/// The app `pyapp`, and the example `hello`.
impl Project {
    /// Starts the worker `name@test` of celeriac, and waits until it is ready.
    fn ours(&self, name: &str, options: &[&str]) -> Process {
        self.worker(Program::Hello, &[&["-l", "debug", "-n", &format!("{name}@test")], options].concat())
    }

    /// Starts the Python worker `name@test` in one process, and waits until it is ready.
    fn theirs(&self, name: &str, options: &[&str]) -> CeleryWorker {
        let name = format!("{name}@test");
        let args = [&["-P", "solo", "-n", &name, "-l", "debug"], options].concat();
        CeleryWorker::start(PYAPP, "pyapp", &args, &[("BROKER", &self.broker), ("BACKEND", &self.backend)])
    }

    /// Runs a Python script that has the `app`, and returns its output.
    fn client(&self, script: &str) -> String {
        self.python(&format!("import sys, json\nsys.path.append({PYAPP:?})\nfrom pyapp import app\n{script}"))
    }
}
