//! The source and the programs of an earlier commit, from git.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Result;
use celeriac_testkit::workspace_root;

use crate::cargo::{cargo, run};

/// A worker and a client, by its path in a folder of programs.
pub const HELLO: &str = "examples/hello";
/// A scheduler in Rust.
pub const PERIODIC: &str = "examples/periodic";
/// The command.
pub const CELERIAC: &str = "celeriac";

/// The programs of one version.
pub struct Version {
    /// The folder with [`HELLO`], [`PERIODIC`] and [`CELERIAC`].
    pub programs: PathBuf,
    /// The source, whose Python package the clients import.
    pub source: PathBuf,
    pub python: PathBuf,
}

/// Unpacks a commit into `target/stored/COMMIT`, anew.
///
/// # Errors
/// When git does not know the commit, as in a shallow clone.
pub fn checkout(commit: &str) -> Result<PathBuf> {
    let folder = workspace_root().join("target/stored").join(commit);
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
    mark_version(&folder.join("Cargo.toml"), "version = ", commit)?;
    // The command refuses a Python package of another version.
    mark_version(&folder.join("python/celeriac/__init__.py"), "__version__ = ", commit)?;
    Ok(folder)
}

/// Appends the commit to the version in each line of a file that starts with `assignment`.
fn mark_version(file: &Path, assignment: &str, commit: &str) -> Result<()> {
    let mark = |line: &str| match line.strip_prefix(assignment) {
        Some(version) => format!("{assignment}\"{}+{commit}\"\n", version.trim_matches('"')),
        None => format!("{line}\n"),
    };
    Ok(fs::write(file, fs::read_to_string(file)?.lines().map(mark).collect::<String>())?)
}

/// The folder with the programs of a commit. They are built once, since a commit does not change.
///
/// # Errors
/// When they do not compile.
pub fn programs(commit: &str) -> Result<PathBuf> {
    let folder = workspace_root().join("target/stored/programs").join(commit);
    if folder.exists() {
        return Ok(folder);
    }
    let (source, target) = (checkout(commit)?, workspace_root().join("target/stored/build"));
    let mut build = cargo(["build", "--package=celeriac", "--example=hello", "--example=periodic"]);
    build.args(["--package=celeriac-cli", "--bin=celeriac"]);
    run(build.arg("--target-dir").arg(&target).current_dir(&source))?;
    keep(&target.join("debug"), &[HELLO, PERIODIC, CELERIAC], folder)
}

/// Copies programs into a folder, which exists only once it has all.
fn keep(built: &Path, names: &[&str], folder: PathBuf) -> Result<PathBuf> {
    let incomplete = folder.with_extension("new");
    fs::create_dir_all(incomplete.join("examples"))?;
    for name in names {
        fs::copy(built.join(name), incomplete.join(name))?;
    }
    fs::rename(incomplete, &folder)?;
    Ok(folder)
}
