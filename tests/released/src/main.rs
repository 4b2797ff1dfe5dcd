//! A program written for the released versions of celeriac. It must compile and work with every later version.
//!
//! Without arguments it checks the API and opens the files that the released versions wrote. With arguments it is the
//! command line of an app, as `celeriac::cli` makes it.

#![allow(deprecated, reason = "it uses the names of the released versions")]

mod api;
mod checkpoints;
mod files;
mod frozen;
mod running;
mod tasks;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::process::ExitCode;

use anyhow::{Result, ensure};
use tokio::runtime::Runtime;

use crate::api::Check;

fn main() -> ExitCode {
    let checked = if std::env::args_os().len() > 1 { command_line() } else { check() };
    checked.unwrap_or_else(|error| {
        eprintln!("{error:?}");
        ExitCode::FAILURE
    })
}

fn command_line() -> Result<ExitCode> {
    Ok(celeriac::cli::main(tasks::builder("command-line").build()?))
}

/// Runs every check, whatever becomes of the others.
fn check() -> Result<ExitCode> {
    let runtime = Runtime::new()?;
    let files: (&str, Check) = ("files", |runtime| runtime.block_on(files::check()));
    let checkpoints: (&str, Check) = ("checkpoints", |runtime| runtime.block_on(checkpoints::check()));
    let mut failed = Vec::new();
    for (name, check) in api::CHECKS.into_iter().chain([files, checkpoints]) {
        // A failed assertion panics, and is printed by that.
        let outcome = catch_unwind(AssertUnwindSafe(|| check(&runtime)));
        if let Ok(Err(error)) = &outcome {
            eprintln!("{name}: {error:?}");
        }
        if !matches!(outcome, Ok(Ok(()))) {
            failed.push(name);
        }
    }
    ensure!(failed.is_empty(), "not as in the released version: {}", failed.join(", "));
    Ok(ExitCode::SUCCESS)
}
