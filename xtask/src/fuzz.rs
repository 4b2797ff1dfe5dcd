//! Builds the fuzz targets with a stable compiler, and runs each from its file in `fuzz/seeds`.

use std::fs;
use std::process::Command;

use anyhow::{Context, Result, bail, ensure};
use celeriac_testkit::workspace_root;

use crate::cargo::{cargo, output, run};
use crate::setup::need;

/// The coverage that guides libFuzzer. Only sanitizers would need a nightly compiler.
const COVERAGE: &str = "-Cpasses=sancov-module -Cllvm-args=-sanitizer-coverage-level=3 \
    -Cllvm-args=-sanitizer-coverage-inline-8bit-counters -Cllvm-args=-sanitizer-coverage-pc-table \
    -Cllvm-args=-sanitizer-coverage-trace-compares";

/// Runs the named targets, or all. Their corpora, and each input that fails, stay in `target/fuzz`.
///
/// # Errors
/// When a target does not compile, panics, hangs or runs out of memory.
pub fn fuzz(args: &[&str]) -> Result<()> {
    let (seconds, chosen) = match args {
        ["--seconds", seconds, chosen @ ..] => (seconds.parse::<u32>().context("--seconds")?, chosen),
        chosen => (10, chosen),
    };
    let names = targets()?;
    if !chosen.iter().all(|name| names.iter().any(|known| known == name)) {
        bail!("usage: cargo xtask fuzz [--seconds N] [TARGET...]\ntargets: {}", names.join(", "));
    }
    need(&[("g++", "c++")])?;
    let (source, folder) = (workspace_root().join("fuzz"), workspace_root().join("target/fuzz"));
    // So the libraries have the versions that the product has.
    fs::copy(workspace_root().join("Cargo.lock"), source.join("Cargo.lock"))?;
    // With an explicit target, the flags spare build scripts, which do not link libFuzzer.
    let host = output(Command::new("rustc").args(["--print", "host-tuple"]))?;
    let mut build = cargo(["build", "--quiet", "--bins", "--target", host.trim(), "--target-dir"]);
    run(build.arg(&folder).env("RUSTFLAGS", COVERAGE).current_dir(&source))?;

    let mut failed = Vec::new();
    for name in names.iter().filter(|name| chosen.is_empty() || chosen.contains(&name.as_str())) {
        let corpus = folder.join("corpus").join(name);
        fs::create_dir_all(&corpus)?;
        fs::copy(source.join("seeds").join(name), corpus.join("seed"))
            .context(format!("fuzz/seeds/{name}"))?;
        let mut target = Command::new(folder.join(host.trim()).join("debug").join(name));
        target.arg(format!("-max_total_time={seconds}")).arg(format!("-artifact_prefix={name}-"));
        target.args(["-timeout=60", "-verbosity=0", "-print_funcs=0", "-print_final_stats=1"]);
        if run(target.arg(corpus).current_dir(&folder)).is_err() {
            failed.push(name.as_str());
        }
    }
    ensure!(failed.is_empty(), "{} failed; the inputs are in {}", failed.join(", "), folder.display());
    Ok(())
}

fn targets() -> Result<Vec<String>> {
    let mut names = Vec::new();
    for entry in fs::read_dir(workspace_root().join("fuzz/fuzz_targets"))? {
        names.extend(entry?.file_name().to_string_lossy().strip_suffix(".rs").map(String::from));
    }
    names.sort();
    Ok(names)
}
