//! The packages that need no compiler to be made: the sdist and the pure Python wheel.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use celeriac_testkit::{TempDir, workspace_root};

use crate::cargo::{cargo, output, run};
use crate::setup::tools;

/// An interpreter with what the build backend needs for these packages.
pub fn python() -> Result<PathBuf> {
    tools("backend", "python/backend/requirements.txt")
}

/// Builds the sdist into the folder.
pub fn sdist(folder: &Path) -> Result<PathBuf> {
    call_backend(workspace_root(), "build_sdist", folder)
}

/// Builds the pure Python wheel into the folder.
pub fn pure_wheel(folder: &Path) -> Result<PathBuf> {
    call_backend(workspace_root(), "build_pure_wheel", folder)
}

/// Checks without compiling that the sdist has all crates with their lock file, and the pure Python package.
pub fn check_sdist(sdist: &Path) -> Result<()> {
    let unpacked = TempDir::new();
    run(Command::new("tar").args(["--strip-components=1", "-xf"]).arg(sdist).current_dir(unpacked.path()))?;
    let mut metadata = cargo(["metadata", "--locked", "--all-features", "--format-version=1"]);
    run(metadata.current_dir(unpacked.path()).stdout(Stdio::null()))?;
    call_backend(unpacked.path(), "build_pure_wheel", unpacked.path())?;

    // The backend lists the parts of a crate that it takes, so it would miss a new kind.
    let listed = output(Command::new("git").args(["ls-files", "crates"]).current_dir(workspace_root()))?;
    for file in listed.lines() {
        let part = file.split('/').nth(2).context("a file outside the crates")?;
        let is_needed =
            !["tests", "examples", "clippy.toml", "LICENSE-APACHE", "LICENSE-MIT"].contains(&part);
        ensure!(!is_needed || unpacked.path().join(file).exists(), "the sdist does not have {file}");
    }
    Ok(())
}

fn call_backend(source: &Path, hook: &str, folder: &Path) -> Result<PathBuf> {
    let script = format!("import sys, celeriac_backend; print(celeriac_backend.{hook}(sys.argv[1]))");
    let mut python = Command::new(python()?);
    let name =
        output(python.args(["-B", "-c", &script]).arg(folder).current_dir(source.join("python/backend")))?;
    Ok(folder.join(name.trim()))
}
