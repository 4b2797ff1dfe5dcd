//! The example `hello` as a worker on real servers, with Python's clients.

mod chord_kills;
mod faults;
mod python_client;
mod volume;

use std::process::Command;

use celeriac_testkit::{Process, example_bin};

use crate::project::DEADLINE;

/// Starts a worker of the example `hello`, and waits until it is ready.
pub fn worker(broker: &str, backend: &str, options: &[&str]) -> Process {
    let mut command = Command::new(example_bin("hello"));
    command.args(["-b", broker, "--result-backend", backend, "worker", "-l", "info"]).args(options);
    let process = Process::start(command.env("CELERIAC_WAIT_FOR_UNKNOWN", "0"));
    process.wait_for_line(" ready.", DEADLINE);
    process
}
