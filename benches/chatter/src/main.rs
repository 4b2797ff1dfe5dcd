//! A plain worker of a large fleet: `celeriac-chatter -b URL worker ...`, as any program of celeriac.
//!
//! It logs what it knows of the cluster for each SIGUSR2, which costs the broker nothing. The benchmark also compiles this
//! source with the last release, so it uses only what that has.

mod witness;

use std::fs::File;
use std::io::Write;
use std::process::ExitCode;
use std::time::Duration;

use celeriac::{App, Value};

/// What the examples have, for the same memory.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

#[celeriac::task(name = "tasks.noop")]
async fn noop(#[args] _any: Vec<Value>) {}

#[celeriac::task(name = "tasks.sleep")]
async fn sleep(seconds: u64) {
    tokio::time::sleep(Duration::from_secs(seconds)).await;
}

/// The work of `benches/workloads/tally.py`. The benchmark notices a failure by the missing byte.
#[celeriac::task(name = "tasks.count")]
async fn count(#[args] _any: Vec<Value>) {
    let tally = std::env::var_os("TALLY").unwrap_or_default();
    let _ = File::options().append(true).open(tally).and_then(|mut tally| tally.write_all(b"."));
}

fn main() -> anyhow::Result<ExitCode> {
    let app = App::builder("chatter").task(noop).task(sleep).task(count);
    Ok(celeriac::cli::main(app.worker(|worker| worker.step(witness::Witness::default())).build()?))
}
