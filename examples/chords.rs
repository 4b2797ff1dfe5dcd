//! A chord needs no server: an SQLite file counts its parts. It also outlives the program that has sent it.
//!
//! `cargo run --example chords`

use std::path::Path;

use celeriac::workflow::chord;
use celeriac::{App, ConfigError};

/// A part that runs again after a crash still counts once.
#[celeriac::task(acks_late)]
async fn square(x: u64) -> u64 {
    x * x
}

#[celeriac::task(acks_late)]
async fn sum(terms: Vec<u64>) -> u64 {
    terms.iter().sum()
}

fn open(folder: &Path) -> Result<App, ConfigError> {
    let url = |file: &str| format!("sqlite:///{}", folder.join(file).display());
    App::builder("chords")
        .broker(url("queue.db"))
        .result_backend(url("results.db"))
        .task(square)
        .task(sum)
        .build()
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;

    let client = open(folder.path())?;
    let id = client.start(chord((1..=100).map(square::new), sum::s())).await?.id().to_owned();
    drop(client);

    // This could be another process, on another day.
    let app = open(folder.path())?;
    let result = app.result::<u64>(id);
    app.worker().run_until(result.get()).await?;
    println!("the sum of 100 squares is {}", result.get().await?);
    Ok(())
}
