//! A cold `cargo build` of a worker with one broker.

use std::time::Instant;

use anyhow::Result;
use celeriac_testkit::TempDir;

use super::package::{Broker, Library, cargo_for};
use crate::bench::cpu;
use crate::bench::table::print;
use crate::cargo::run;

/// Builds each worker once, and prints wall time and CPU time. Other programs disturb the second less.
pub fn compile() -> Result<()> {
    run(cargo_for("fetch").arg("--quiet"))?;
    let mut rows = Vec::new();
    for broker in Broker::ALL {
        let (apalis, celeriac) = (cold(Library::Apalis, broker)?, cold(Library::Celeriac, broker)?);
        for ((clock, theirs), ours) in ["wall", "CPU"].into_iter().zip(apalis).zip(celeriac) {
            let name = format!("{}, {clock} seconds", broker.name());
            rows.push(vec![
                name,
                format!("{theirs:.1}"),
                format!("{ours:.1}"),
                format!("{:.2}", ours / theirs),
            ]);
        }
    }
    print(&["cold build, dev profile", "apalis", "celeriac", "celeriac / apalis"], &rows);
    Ok(())
}

/// Wall seconds and CPU seconds.
fn cold(library: Library, broker: Broker) -> Result<[f64; 2]> {
    let target = TempDir::new();
    let mut build = cargo_for("build");
    build.args(["--quiet", "--offline", "--features", &format!("{}-{}", library.name(), broker.name())]);
    // An empty wrapper turns off a compiler cache that cargo's configuration may name.
    build.env("CARGO_TARGET_DIR", target.path()).env("RUSTC_WRAPPER", "");
    let (begun, before) = (Instant::now(), cpu::of_ended_children());
    run(&mut build)?;
    Ok([begun.elapsed().as_secs_f64(), cpu::of_ended_children() - before])
}
