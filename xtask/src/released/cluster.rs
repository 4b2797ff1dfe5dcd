//! Workers of the released version and of this one in one cluster.
//!
//! Each check runs twice: once the released version comes first and leads, once this one.

mod leases;
mod limits;
mod membership;
mod mixed;

use std::path::Path;

use anyhow::{Result, bail};

use self::mixed::MixedCluster;
use super::deployment::in_parallel;
use crate::broker::Broker;

type Check = fn(&MixedCluster<'_>) -> Result<()>;

/// Names, the brokers on which they run, and what they do.
const CHECKS: [(&str, &[&str], Check); 3] = [
    ("roster, elections and lost workers", &Broker::NAMES, membership::roster),
    ("revokes", &Broker::NAMES, membership::revokes),
    ("leases", &["redis"], leases::leases),
];

/// Deploys this version over one that has limits, and goes back, on each store.
///
/// # Errors
/// When a limit is exceeded, or a task does not run exactly once.
pub fn check_limits(released: &Path, current: &Path, python: &Path) -> Result<()> {
    in_parallel(&["redis", "sqlite"], |store| {
        limits::deploy(store, [released, current], python)?;
        limits::deploy(store, [current, released], python)?;
        println!("limits in {store}, each version first: ok");
        Ok(())
    })
}

/// Runs every check on every broker.
///
/// # Errors
/// When the versions disagree.
pub fn check(released: &Path, current: &Path, python: &Path) -> Result<()> {
    let mut failed = 0;
    for broker in Broker::NAMES {
        for (first, programs) in [("the released", [released, current]), ("this", [current, released])] {
            let cluster = MixedCluster::start(broker, programs, python);
            for (name, brokers, check) in CHECKS {
                if !brokers.contains(&broker) {
                    continue;
                }
                let outcome = check(&cluster);
                let shown = outcome.as_ref().map_or_else(|error| format!("{error:?}"), |()| "ok".to_owned());
                println!("{}, {first} version first, {name}: {shown}", cluster.title());
                failed += usize::from(outcome.is_err());
            }
        }
    }
    if failed > 0 { bail!("{failed} checks failed") } else { Ok(()) }
}
