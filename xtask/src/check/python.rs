//! Ruff, mypy and the list of private names. `pyproject.toml` has their settings, and the files that are exempt.

use anyhow::Result;

use super::tool::tool;
use crate::cargo::{output, run};

/// Lints every Python file that is not exempt; source has types, too, tests need none.
///
/// # Errors
/// When a tool does not install, or finds something.
pub fn python() -> Result<()> {
    run(tool("ruff")?.args(["check", "--quiet"]))?;
    run(tool("python")?.args(["-m", "xtask.private_names"]))?;
    let files = output(tool("ruff")?.args(["check", "--show-files"]))?;
    let is_source = |file: &&str| file.ends_with(".py") && !file.contains("/tests/");
    let sources: Vec<&str> = files.lines().filter(is_source).collect();
    if sources.is_empty() { Ok(()) } else { run(tool("mypy")?.args(sources)) }
}
