//! The ways to install celeriac from source with pip. Each is tried in a new virtual environment, with the example app.

use std::env::consts::ARCH;
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;

use anyhow::{Context, Result, bail};
use celeriac_testkit::{TempDir, workspace_root};
use serde_json::Value;

use crate::cargo::output;
use crate::dist::environment::Environment;
use crate::dist::{dist, portable};
use crate::test::build_command;

const USAGE: &str = "usage: cargo xtask wheel [--debug | --git | --sdist | --release]";

/// Answers maturin's build with the messages of a finished one, and leaves its other questions to cargo.
const PREBUILT: &str = r#"#!/bin/sh
case "$1" in
    build | rustc) cat "$(dirname "$0")/messages" ;;
    *) exec cargo "$@" ;;
esac
"#;

/// Installs celeriac in the way that the arguments choose.
///
/// # Errors
/// When it does not build, install or run.
pub fn wheel(args: &[&str]) -> Result<()> {
    let folder = TempDir::new();
    match args {
        [] => Environment::new()?.try_source(workspace_root()),
        ["--debug"] => with_build_of_tests(&folder),
        // pip compiles the last commit in a clone of its own, so this shows how long a new user waits.
        ["--git"] => Environment::new()?.try_source(format!("git+file://{}", workspace_root().display())),
        ["--sdist"] => Environment::new()?.try_source(portable::sdist(folder.path())?),
        ["--release"] => dist(&["--target", &format!("{ARCH}-unknown-linux-gnu")]),
        _ => bail!("{USAGE}"),
    }
}

/// Installs the checkout without compiling anything anew. Then tries the sdist and the pure Python wheel.
fn with_build_of_tests(folder: &TempDir) -> Result<()> {
    let environment = Environment::new()?
        .with("CARGO", prebuilt_cargo(folder)?)
        .with("MATURIN_PEP517_ARGS", "--profile dev --compression-method stored");
    environment.try_source(workspace_root())?;
    portable::check_sdist(&portable::sdist(folder.path())?)?;
    environment.try_hand_over(&portable::pure_wheel(folder.path())?)
}

/// A stand-in for cargo that gives maturin the command as the tests have built it. maturin builds one package, which
/// selects other features of the dependencies than the workspace does, so nearly everything would compile again.
fn prebuilt_cargo(folder: &TempDir) -> Result<PathBuf> {
    let messages = output(build_command().arg("--message-format=json-render-diagnostics"))?;
    let mut messages = messages.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    let mut artifact = messages
        .find(|message| {
            message["target"]["name"] == "celeriac"
                && message["executable"].is_string()
                && message["profile"]["test"] == false
        })
        .context("cargo has not built the command")?;

    // maturin moves the file that it is given.
    let copy = folder.path().join("celeriac");
    fs::copy(artifact["executable"].as_str().unwrap_or_default(), &copy)?;
    artifact["executable"] = copy.to_str().into();
    artifact["filenames"] = vec![copy.to_str()].into();
    folder.write("messages", format!("{artifact}\n"));
    let script = folder.write("cargo", PREBUILT);
    fs::set_permissions(&script, Permissions::from_mode(0o755))?;
    Ok(script)
}
