//! Every public item of the crate `celeriac` at commit 65e53c0, module by module.

mod app;
mod calls;
mod cluster;
mod config;
mod control;
mod events;
mod results;
mod settings;
mod tasks;
mod values;
mod workers;

use anyhow::Result;
use tokio::runtime::Runtime;

/// Uses the items of one area, and checks that they do what they did.
pub type Check = fn(&Runtime) -> Result<()>;

/// All areas by name.
pub const CHECKS: [(&str, Check); 11] = [
    ("values", |_| values::check()),
    ("calls", |_| calls::check()),
    ("config", |_| config::check()),
    ("settings", |_| settings::check()),
    ("app", |runtime| runtime.block_on(app::check())),
    ("tasks", |runtime| runtime.block_on(tasks::check())),
    ("results", |runtime| runtime.block_on(results::check())),
    ("control", |runtime| runtime.block_on(control::check())),
    ("events", |runtime| runtime.block_on(events::check())),
    ("workers", |runtime| runtime.block_on(workers::check())),
    ("cluster", |runtime| runtime.block_on(cluster::check())),
];
