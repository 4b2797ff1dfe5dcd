//! Finds the suites: cargo's test programs, the documentation tests, and the tests of the Python package.

use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context, Result};
use celeriac_testkit::{FEATURES, workspace_root};
use serde_json::Value;

use crate::cargo::{cargo, output};

/// One command that runs tests.
pub struct Suite {
    /// The folder of the package for its integration tests (`redis`), and `redis-unit` for its unit tests.
    pub name: String,
    pub command: Command,
    /// Whether the command takes the arguments of Rust's test harness.
    pub takes_filters: bool,
}

/// Compiles the tests, and returns every suite.
///
/// # Errors
/// When something does not compile.
pub fn discover(python: &Path) -> Result<Vec<Suite>> {
    let mut compile = cargo(["test", "--workspace", FEATURES, "--no-run", "--tests"]);
    let messages = output(compile.args(["--quiet", "--message-format=json-render-diagnostics"]))?;
    let mut suites = vec![python_package(python), documentation()];
    for line in messages.lines() {
        let message: Value = serde_json::from_str(line).context("a message of cargo")?;
        if message["profile"]["test"] == true {
            suites.push(test_program(&message).with_context(|| format!("a message of cargo: {line}"))?);
        }
    }
    Ok(suites)
}

/// Runs a test program as `cargo test` does: in the folder of its package.
fn test_program(artifact: &Value) -> Option<Suite> {
    let package = Path::new(artifact["manifest_path"].as_str()?).parent()?;
    let folder = package.file_name()?.to_str()?;
    let name = match artifact["target"]["kind"][0].as_str()? {
        "test" => folder.to_owned(),
        "example" => format!("example-{}", artifact["target"]["name"].as_str()?),
        _ => format!("{folder}-unit"),
    };
    let mut command = Command::new(artifact["executable"].as_str()?);
    command.current_dir(package).env("CARGO_MANIFEST_DIR", package).stdin(Stdio::null());
    Some(Suite { name, command, takes_filters: true })
}

fn documentation() -> Suite {
    let command = cargo(["test", "--workspace", FEATURES, "--doc", "--no-fail-fast"]);
    Suite { name: "doc".to_owned(), command, takes_filters: false }
}

fn python_package(python: &Path) -> Suite {
    let mut command = Command::new(python);
    command.args(["-m", "unittest", "discover", "--verbose", "-s", "tests", "-t", "."]);
    command.current_dir(workspace_root().join("python")).stdin(Stdio::null());
    Suite { name: "python-package".to_owned(), command, takes_filters: false }
}
