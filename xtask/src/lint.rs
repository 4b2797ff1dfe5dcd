//! The rules of the house that a machine can prove.

mod arrows;
mod clippy;
mod cycles;
mod features;
mod graph;
mod layers;
mod length;
mod tiers;

use anyhow::{Result, ensure};
use celeriac_testkit::workspace_root;

use graph::Graph;

/// Checks the dependencies between crates and between folders, import cycles between files, the purity of
/// the cores, the length of files, and that every test has a tier.
///
/// # Errors
/// Lists everything that is wrong; warnings are only printed.
pub fn lint() -> Result<()> {
    let graph = Graph::load()?;
    let mut wrong = arrows::check(&graph);
    wrong.extend(features::check()?);
    wrong.extend(clippy::check(workspace_root()));
    wrong.extend(cycles::check(workspace_root())?);
    wrong.extend(layers::check(workspace_root())?);
    wrong.extend(tiers::check(workspace_root(), graph.members().flat_map(|package| &package.targets))?);
    let lengths = length::check(workspace_root())?;
    wrong.extend(lengths.wrong);
    for warning in &lengths.warnings {
        eprintln!("lint: note: {warning}");
    }
    for error in &wrong {
        eprintln!("lint: error: {error}");
    }
    ensure!(wrong.is_empty(), "{} rules are broken", wrong.len());
    eprintln!("lint: the arrows, the layers, the imports, the cores, the tiers and the lengths hold");
    Ok(())
}
