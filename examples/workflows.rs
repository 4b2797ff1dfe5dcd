//! Chains, groups and chords, whose types the compiler checks.
//!
//! `cargo run --example workflows`

use celeriac::workflow::{chain, chord, group};
use celeriac::{App, Task, TaskError};

#[celeriac::task]
async fn add(x: u64, y: u64) -> u64 {
    x + y
}

#[celeriac::task]
async fn sum(terms: Vec<u64>) -> u64 {
    terms.iter().sum()
}

/// Decides at run time which workflow takes its place.
#[celeriac::task]
async fn sum_of_doubles(task: Task, n: u64) -> Result<u64, TaskError> {
    task.replace(chord((1..=n).map(|i| add::new(i, i)), sum::s()))
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let builder = App::builder("workflows").broker("memory://").result_backend("memory://");
    let app = builder.task(add).task(sum).task(sum_of_doubles).build()?;
    tokio::spawn(app.worker().run());

    // `s` leaves the first argument to the previous step. `sum::s()` would not compile here: it needs a `Vec`.
    let result = app.start(chain![add::new(2, 2), add::s(4), add::s(8)]).await?;
    println!("chain: {}", result.get().await?);

    let results = app.start(group((0..4).map(|i| add::new(i, i)))).await?;
    println!("group: {:?}", results.join().await?);

    let result = app.start(chain![add::new(1, 1), group![add::s(1), add::s(2)], sum::s()]).await?;
    println!("nested: {}", result.get().await?);

    let result = app.start(sum_of_doubles::new(4).then(add::s(1))).await?;
    println!("replaced: {}", result.get().await?);
    Ok(())
}
