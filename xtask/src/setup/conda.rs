//! Programs from conda-forge.

use std::path::Path;
use std::process::Command;

use super::packages::on_path;
use crate::cargo::succeeds;

/// Installs a package such as `python=3.9` into a new folder. Returns false without a conda, or without that package.
pub fn installs(package: &str, folder: &Path) -> bool {
    let create = ["create", "--yes", "--override-channels", "--channel=conda-forge", package, "--prefix"];
    let mut condas = ["micromamba", "mamba", "conda"].into_iter().filter_map(on_path);
    condas.any(|conda| succeeds(Command::new(conda).args(create).arg(folder)))
}
