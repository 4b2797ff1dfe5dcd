//! Tasks return errors of their own or of `anyhow`, and choose which are retried.
//!
//! `cargo run --example errors`

use anyhow::Context;
use celeriac::{App, ResultError, Task};

#[derive(Debug, thiserror::Error)]
enum BankError {
    #[error("the bank is busy")]
    Busy,
    #[error("the card is declined")]
    Declined,
}

#[celeriac::task(retry_if = |error| matches!(error, BankError::Busy), default_retry_delay = 0.1)]
async fn charge(task: Task, cents: u64) -> Result<String, BankError> {
    println!("charging {cents}, attempt {}", task.retries() + 1);
    if cents > 10_000 {
        Err(BankError::Declined)
    } else if task.retries() == 0 {
        Err(BankError::Busy)
    } else {
        Ok(format!("charged {cents}"))
    }
}

#[celeriac::task]
async fn parse(amount: String) -> anyhow::Result<u64> {
    amount.parse().with_context(|| format!("{amount} is not an amount"))
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let builder = App::builder("errors").broker("memory://").result_backend("memory://");
    let app = builder.task(charge).task(parse).build()?;
    tokio::spawn(app.worker().run());

    for cents in [500, 50_000] {
        match app.send(charge::new(cents)).await?.get().await {
            Ok(receipt) => println!("{receipt}"),
            Err(error) => println!("{error}"),
        }
    }

    // The stored traceback has the chain of causes.
    let outcome = app.send(parse::new("ten".to_owned())).await?.get().await;
    if let Err(ResultError::Task { traceback: Some(traceback), .. }) = outcome {
        println!("{traceback}");
    }
    Ok(())
}
