//! `chord work URL CONCURRENCY` is a worker. `chord send URL COUNT` prints the seconds that a chord of COUNT parts
//! takes. `chordapp.py` does the same with Celery.

use std::time::Instant;

use anyhow::{Context, Result, bail, ensure};
use celeriac::App;
use celeriac::workflow::chord;

const USAGE: &str = "work URL CONCURRENCY | send URL COUNT";
/// Parts of a first chord, which waits for the worker and opens all connections.
const WARM: i64 = 10;

#[celeriac::task]
async fn add(x: i64, y: i64) -> i64 {
    x + y
}

#[celeriac::task]
async fn sum(numbers: Vec<i64>) -> i64 {
    numbers.iter().sum()
}

#[tokio::main]
async fn main() -> Result<()> {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let [what, url, number] = args.as_slice() else { bail!(USAGE) };
    let builder = App::builder("chord").broker(url).result_backend(url).task(add).task(sum);
    match what.as_str() {
        "work" => {
            let concurrency = number.parse().context("CONCURRENCY")?;
            let app = builder.config(|config| config.worker_concurrency = Some(concurrency)).build()?;
            app.worker().run().await?;
        }
        "send" => {
            let app = builder.build()?;
            seconds(&app, WARM).await?;
            println!("{}", seconds(&app, number.parse().context("COUNT")?).await?);
        }
        _ => bail!(USAGE),
    }
    Ok(())
}

async fn seconds(app: &App, count: i64) -> Result<f64> {
    let begun = Instant::now();
    let found = app.start(chord((0..count).map(|i| add::new(i, i)), sum::s())).await?.get().await?;
    let taken = begun.elapsed().as_secs_f64();
    ensure!(found == count * (count - 1), "the chord of {count} gave {found}");
    Ok(taken)
}
