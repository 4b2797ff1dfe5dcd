//! Compares the API of every library crate with those of the releases since 0.2.0, by cargo-semver-checks.
//!
//! By itself that program compiles all dependencies anew for each crate and version. So it is given rustdoc's JSON,
//! which one build for each version makes.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use celeriac_testkit::workspace_root;

use super::build::{COMMITS, checkout, has_ledgers};
use crate::cargo::{cargo, output, run};
use crate::setup::semver_checks;

/// Checks each crate.
///
/// # Errors
/// When cargo-semver-checks cannot be installed, or after all crates if one of them breaks its users.
pub fn check() -> Result<()> {
    let current = folder("current");
    describe(workspace_root(), &libraries(workspace_root())?, &current)?;
    let mut broken = Vec::new();
    for commit in COMMITS.into_iter().filter(|commit| has_ledgers(commit)) {
        broken.extend(broken_since(commit, &current)?);
    }
    ensure!(broken.is_empty(), "not compatible: {}", broken.join(", "));
    println!("the libraries are compatible with the releases since 0.2.0");
    Ok(())
}

/// The libraries of a commit that break their users. `current` is the folder with this version's JSON.
fn broken_since(commit: &str, current: &Path) -> Result<Vec<String>> {
    let source = checkout(commit)?;
    let libraries = libraries(&source)?;
    // The JSON of a commit changes only with the toolchain.
    let rustdoc = output(Command::new("rustdoc").arg("--version"))?;
    let released = folder(&format!("{commit}-{}", rustdoc.split(' ').nth(1).unwrap_or_default()));
    if !libraries.iter().all(|library| released.join(json_name(library)).exists()) {
        describe(&source, &libraries, &released)?;
    }
    let mut broken = Vec::new();
    for library in &libraries {
        // With a new version number, the program would allow what the project does not.
        let mut compare = semver_checks()?;
        compare.args(["--release-type", "minor"]);
        compare.arg("--baseline-rustdoc").arg(released.join(json_name(library)));
        compare.arg("--current-rustdoc").arg(current.join(json_name(library)));
        eprintln!("\n{library} of {commit}");
        if !compare.status().context("cargo semver-checks")?.success() {
            broken.push(format!("{library} with {commit}"));
        }
    }
    Ok(broken)
}

/// The names of the library crates in a workspace, except the internal ones.
fn libraries(workspace: &Path) -> Result<Vec<String>> {
    let mut names = Vec::new();
    for entry in fs::read_dir(workspace.join("crates"))? {
        let entry = entry?;
        let root = entry.path().join("src/lib.rs");
        if root.exists() && !fs::read_to_string(root)?.contains("#![doc(hidden)]") {
            let folder = entry.file_name().to_string_lossy().into_owned();
            names.push(if folder == "celeriac" { folder } else { format!("celeriac-{folder}") });
        }
    }
    names.sort();
    Ok(names)
}

/// Writes rustdoc's JSON of the libraries, with all their features, into a folder.
fn describe(workspace: &Path, libraries: &[String], to: &Path) -> Result<()> {
    // A target folder of its own keeps cargo's lock free for other builds.
    let (root, target) = (workspace_root(), folder("build"));
    // Cargo does not run rustdoc for a crate whose pages are up to date.
    for library in libraries {
        let pages = target.join("doc").join(library.replace('-', "_"));
        if pages.exists() {
            fs::remove_dir_all(pages)?;
        }
    }
    let mut doc = cargo(["doc", "--lib", "--no-deps", "--all-features", "--quiet", "--target-dir"]);
    doc.arg(&target).args(libraries.iter().flat_map(|library| ["--package", library]));
    run(doc.env("RUSTDOC", root.join("xtask/rustdoc-json")).current_dir(workspace))?;
    fs::create_dir_all(to)?;
    for library in libraries {
        let file = json_name(library);
        fs::rename(target.join("doc").join(&file), to.join(&file)).context(file)?;
    }
    Ok(())
}

fn folder(name: &str) -> PathBuf {
    workspace_root().join("target/released/api").join(name)
}

fn json_name(library: &str) -> String {
    format!("{}.json", library.replace('-', "_"))
}
