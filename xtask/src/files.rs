//! Files of the workspace outside this crate, which `include_str!` would not find in its package.

use std::fs;

use celeriac_testkit::workspace_root;

/// The content of a file, by its path in the workspace.
///
/// # Panics
/// When the checkout does not have it.
pub fn workspace_file(path: &str) -> Vec<u8> {
    fs::read(workspace_root().join(path)).unwrap_or_else(|error| panic!("{path}: {error}"))
}
