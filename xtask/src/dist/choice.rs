//! Which wheel pip chooses on each system.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use celeriac_testkit::TempDir;

use super::platform::PLATFORMS;
use super::portable::python;
use crate::cargo::output;

const OTHER_SYSTEMS: [&str; 3] = ["macosx_14_0_arm64", "macosx_11_0_x86_64", "win_amd64"];

/// Checks that pip takes the compiled wheel where the folder has one, and the pure one on macOS and Windows.
pub fn check(folder: &Path) -> Result<()> {
    let files = names(folder)?;
    let linux = PLATFORMS.map(|platform| (platform.tag(), platform.tag()));
    let others = OTHER_SYSTEMS.map(|tag| (tag.to_owned(), "-py3-none-any.whl".to_owned()));
    for (tag, expected) in linux.into_iter().chain(others) {
        if files.iter().any(|file| file.contains(&expected)) {
            let chosen = choice(folder, &tag)?;
            ensure!(chosen.contains(&expected), "pip chooses {chosen} for {tag}");
        }
    }
    Ok(())
}

fn choice(folder: &Path, tag: &str) -> Result<String> {
    let destination = TempDir::new();
    let mut pip = Command::new(python()?);
    pip.args(["-m", "pip", "download", "--quiet", "--disable-pip-version-check", "--no-index", "celeriac"]);
    pip.args(["--only-binary=:all:", "--platform", tag, "--find-links"]).arg(folder);
    output(pip.arg("--dest").arg(destination.path()))?;
    names(destination.path())?.pop().context("pip has chosen no wheel")
}

fn names(folder: &Path) -> Result<Vec<String>> {
    fs::read_dir(folder)?.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned())).collect()
}
