//! Kills workers many times: the long form of the tests `hosted::kills`.

use std::env;
use std::process::{Command, ExitCode};

use anyhow::{Context, Result, bail};

/// How many rounds, where nobody says.
const ROUNDS: &str = "1000";

/// Runs `cargo xtask test` for these tests alone, with so many rounds.
///
/// # Errors
/// When the tests could not be started.
pub fn kills(args: &[&str]) -> Result<ExitCode> {
    let rounds = match args {
        [] => ROUNDS,
        ["--rounds", rounds] if rounds.parse::<u32>().is_ok() => rounds,
        _ => bail!("usage: cargo xtask kills [--rounds N]"),
    };
    let mut tests = Command::new(env::current_exe().context("the path of xtask")?);
    tests.args(["test", "hosted::kills", "--no-capture"]);
    let status = tests.env("CELERIAC_TEST_KILLS", rounds).status().context("cargo xtask test")?;
    let code = status.code().and_then(|code| u8::try_from(code).ok());
    Ok(code.map_or(ExitCode::FAILURE, ExitCode::from))
}
