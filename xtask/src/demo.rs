//! Runs `celeriac demo` from the checkout, with a Celery for its Python tasks.

use std::env;
use std::os::unix::process::CommandExt;
use std::process::ExitCode;

use anyhow::Result;

use crate::cargo::{beside, cargo, run};
use crate::setup::celery;

const PROGRAM: [&str; 2] = ["--profile=demo", "--package=celeriac-cli"];

/// Builds the command, and replaces this process with it.
///
/// # Errors
/// When it does not compile or start. Without Celery, the demo runs its Rust tasks.
pub fn demo(args: &[&str]) -> Result<ExitCode> {
    let (built, python) = beside(|| run(cargo(["build"]).args(PROGRAM)), celery);
    built?;
    let mut demo = cargo(["run", "--quiet"]);
    demo.args(PROGRAM).args(["--", "demo"]).args(args).current_dir(env::current_dir()?);
    match python {
        Ok(python) => _ = demo.envs(python.ancestors().nth(2).map(|venv| ("VIRTUAL_ENV", venv))),
        Err(error) => {
            eprintln!("The demo goes on, but cannot install Celery for its Python tasks: {error:#}")
        }
    }
    Err(demo.exec().into())
}
