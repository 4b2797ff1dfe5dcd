//! How commands find the app, its settings and its modules.

mod clients;
mod modules;
mod own_settings;
mod run;

use std::process::Command;

use celeriac_testkit::{Process, cargo_bin};

use crate::project::{DEADLINE, Project};

/// `celeriac LINE`, as a shell splits it.
fn celeriac(project: &Project, line: &str) -> Command {
    let mut shell = project.any_command("sh");
    shell.args(["-c", &format!("exec \"$0\" {line}")]).arg(cargo_bin("celeriac"));
    shell
}

/// Runs a command, which must exit with this code and print this text.
fn expect(command: &Command, code: i32, text: &str) -> Process {
    let process = Process::start(command);
    assert_eq!(process.wait(DEADLINE).code(), Some(code), "{command:?}\n{}", process.log());
    assert!(process.log().contains(text), "{command:?}\n{}", process.log());
    process
}
