//! A plain worker of a large fleet: `celeriac-chatter -b URL worker ...`, as any program of celeriac.
//!
//! It logs what it knows of the cluster for each SIGUSR2, which costs the broker nothing. The benchmark also compiles this
//! source with the last release, so it uses only what that has.

mod witness;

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

fn main() -> anyhow::Result<ExitCode> {
    let app = App::builder("chatter").task(noop).task(sleep);
    Ok(celeriac::cli::main(app.worker(|worker| worker.step(witness::Witness::default())).build()?))
}
