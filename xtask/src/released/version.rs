//! The workspace needs a version that no release has, or users cannot tell their programs apart.

use anyhow::{Context, Result, ensure};

use super::build::COMMITS;

/// The version of each of [`COMMITS`] in the changelog. Some call themselves by an earlier one. A shallow clone could not
/// read them from git.
const VERSIONS: [&str; COMMITS.len()] = ["0.1.0", "0.1.4", "0.2.0", "0.3.0", "0.4.0", "0.4.1", "0.5.0"];

/// Fails unless `version` is later than that of every release.
pub fn check(version: &str) -> Result<()> {
    for (commit, released) in COMMITS.iter().zip(VERSIONS).rev() {
        ensure!(
            numbers(version)? > numbers(released)?,
            "the workspace has version {version}, but commit {commit} is released as {released}: raise the \
             version, as CONTRIBUTING.md describes under \"Releasing\""
        );
    }
    Ok(())
}

fn numbers(version: &str) -> Result<Vec<u32>> {
    let parts = version.split(['.', '-', '+']).take(3);
    parts.map(|part| part.parse().with_context(|| format!("invalid version {version}"))).collect()
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use celeriac_testkit::{skip, workspace_root};

    use super::{COMMITS, VERSIONS, check};

    #[test]
    fn only_a_version_after_all_releases_passes() {
        for version in VERSIONS.into_iter().chain(["0.1.2", "0.4.1+local"]) {
            assert!(check(version).is_err(), "{version}");
        }
        for version in [env!("CARGO_PKG_VERSION"), "0.100.0", "100.0.0-rc.1"] {
            check(version).unwrap();
        }
    }

    #[test]
    fn the_version_in_each_released_commit_is_refused() {
        for commit in COMMITS {
            let mut git = Command::new("git");
            git.args(["show", &format!("{commit}:Cargo.toml")]).current_dir(workspace_root());
            let Some(shown) = git.output().ok().filter(|shown| shown.status.success()) else {
                return skip("the released versions need the history in git");
            };
            let manifest = String::from_utf8(shown.stdout).unwrap();
            let version = manifest.lines().find_map(|line| line.strip_prefix("version = ")).unwrap();
            let refusal = check(version.trim_matches('"')).unwrap_err().to_string();
            assert!(refusal.contains("is released as"), "{commit}: {refusal}");
        }
    }
}
