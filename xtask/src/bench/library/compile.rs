//! A cold `cargo build` of a worker with one broker.

use std::time::Instant;

use anyhow::Result;
use celeriac_testkit::TempDir;

use super::package::{Broker, Library, cargo_for};
use crate::bench::cpu;
use crate::bench::driver::{Figures, Row};
use crate::cargo::run;

pub fn row(broker: Broker) -> Row<'static> {
    let libraries = [Library::Apalis, Library::Celeriac].map(|library| (library.name(), library));
    Row::new(format!("compile-{}", broker.name()), libraries, move |library| cold(*library, broker)).once()
}

/// Other programs disturb the CPU time less than the wall time.
fn cold(library: Library, broker: Broker) -> Result<Figures> {
    let target = TempDir::new();
    let mut build = cargo_for("build");
    build.args(["--quiet", "--offline", "--features", &format!("{}-{}", library.name(), broker.name())]);
    // An empty wrapper turns off a compiler cache that cargo's configuration may name.
    build.env("CARGO_TARGET_DIR", target.path()).env("RUSTC_WRAPPER", "");
    let (begun, before) = (Instant::now(), cpu::of_ended_children());
    run(&mut build)?;
    Ok(vec![("wall, s", begun.elapsed().as_secs_f64()), ("CPU, s", cpu::of_ended_children() - before)])
}
