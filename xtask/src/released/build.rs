//! The source and the programs of the released versions, from git.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Result, ensure};
use celeriac_testkit::workspace_root;

use crate::cargo::{cargo, run};

/// The last commit that counts as released.
pub const LATEST: &str = "e0cd147";
/// All commits that count as released, oldest first.
pub const COMMITS: [&str; 2] = ["65e53c0", LATEST];

/// Unpacks a released version into `target/released/COMMIT`, anew.
///
/// # Errors
/// When git does not know the commit, as in a shallow clone.
pub fn checkout(commit: &str) -> Result<PathBuf> {
    ensure!(COMMITS.contains(&commit), "{commit} is not released; these are: {}", COMMITS.join(", "));
    let folder = workspace_root().join("target/released").join(commit);
    if folder.exists() {
        fs::remove_dir_all(&folder)?;
    }
    fs::create_dir_all(&folder)?;
    let archive = folder.join("source.tar");
    run(Command::new("git")
        .args(["archive", commit, "--output"])
        .arg(&archive)
        .current_dir(workspace_root()))?;
    run(Command::new("tar").arg("-xf").arg(&archive).current_dir(&folder))?;
    fs::remove_file(archive)?;

    // Cargo tells the builds of two workspaces apart only by the versions of their packages.
    let manifest = folder.join("Cargo.toml");
    let text = fs::read_to_string(&manifest)?;
    let mark = |line: &str| match line.strip_prefix("version = ") {
        Some(version) => format!("version = \"{}+{commit}\"\n", version.trim_matches('"')),
        None => format!("{line}\n"),
    };
    fs::write(manifest, text.lines().map(mark).collect::<String>())?;
    Ok(folder)
}

/// Builds the example `hello` of a released version: a worker and a client.
///
/// # Errors
/// When it does not compile.
pub fn hello(commit: &str) -> Result<PathBuf> {
    let source = checkout(commit)?;
    let target = workspace_root().join("target/released/build");
    let mut build = cargo(["build", "--package", "celeriac", "--example", "hello", "--target-dir"]);
    run(build.arg(&target).current_dir(&source))?;
    let program = source.join("hello");
    fs::copy(target.join("debug/examples/hello"), &program)?;
    Ok(program)
}
