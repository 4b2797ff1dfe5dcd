//! The cluster's state, ours and Celery's, fed with the same events.

use std::process::Command;

use anyhow::{Result, ensure};
use celeriac_testkit::{TempDir, workspace_root};

use super::driver::{Row, run};
use super::options::Options;
use super::programs::{build_release, target};
use crate::cargo::output;
use crate::setup::setup;

/// What both programs print, in this order.
const FIGURES: [&str; 4] = ["events/s", "growth, MiB", "tasks held", "workers held"];

pub fn state(options: &Options) -> Result<()> {
    build_release()?;
    let (dir, load) = (TempDir::new(), target("release/celeriac-state-load"));
    let file = dir.path().join("events.jsonl");
    output(Command::new(&load).arg("write").arg(&file).arg(options.get::<String>("--count")?))?;
    let contenders = [
        ("Celery", (setup()?, workspace_root().join("benches/state/state.py"))),
        ("celeriac", (load, "feed".into())),
    ];
    let row = Row::new("state", contenders, |(program, argument)| {
        let report = output(Command::new(program).arg(argument).arg(&file))?;
        let figures: Vec<f64> = report.split_whitespace().filter_map(|figure| figure.parse().ok()).collect();
        ensure!(figures.len() == FIGURES.len(), "unexpected figures: {report}");
        Ok(FIGURES.into_iter().zip(figures).collect())
    });
    run(options, vec![row])
}
