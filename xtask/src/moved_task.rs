//! Builds the program of `docs/guides/move-a-task.md` with that page's commands, and compares seeded workflows with it.

use std::fs;
use std::process::ExitCode;

use anyhow::{Context, Result, ensure};
use celeriac_testkit::{TempDir, workspace_root};

use crate::cargo::output;
use crate::test::test_with;
use crate::tutorial::{GIT_URL, Reader, blocks};

const PAGE: &str = "docs/guides/move-a-task.md";
const CRATES: &str =
    "cargo tree --manifest-path similar/Cargo.toml --prefix none | cut -d' ' -f1,2 | sort -u";

/// # Errors
/// When the program does not build, or a workflow differs.
pub fn follow() -> Result<()> {
    let (root, folder) = (workspace_root(), TempDir::new());
    let page = fs::read_to_string(root.join(PAGE)).context(PAGE)?;
    let (_, commands) =
        blocks(&page).find(|(_, text)| text.contains(GIT_URL)).context("the page adds no crate")?;
    fs::copy(root.join("examples/catalog/main.rs"), folder.path().join("main.rs"))?;
    let mut reader = Reader::new(folder.path());
    reader.run(commands)?;
    let program = [("MOVED_PROGRAM", root.join("target/tutorial/release/similar"))];
    ensure!(
        test_with(&["--long", "moved_task::seeded"], &program)? == ExitCode::SUCCESS,
        "the workflows differ"
    );
    let crates = output(&mut reader.shell(CRATES))?;
    ensure!(
        !crates.contains("ratatui") && !crates.contains("sqlite"),
        "{PAGE} brings crates that it does not need"
    );
    eprintln!("{PAGE} works, with {} crates", crates.lines().count());
    Ok(())
}
