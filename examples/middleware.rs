//! Middleware wraps every task, here in a transaction.
//!
//! `cargo run --example middleware`

use std::sync::{Arc, Mutex};

use anyhow::ensure;
use celeriac::extract::Extension;
use celeriac::{App, Next, Task, TaskError, Value};

/// Stands for a transaction of a database: the statements that wait for the commit.
#[derive(Clone, Default)]
struct Transaction(Arc<Mutex<Vec<String>>>);

impl Transaction {
    fn statements(&self) -> std::sync::MutexGuard<'_, Vec<String>> {
        self.0.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
    }
}

async fn in_transaction(task: Task, next: Next) -> Result<Value, TaskError> {
    let transaction = Transaction::default();
    task.insert_extension(transaction.clone());
    let outcome = next.run().await;
    match outcome.clone().map_err(TaskError::into_error) {
        Ok(_) => println!("commit {:?}", transaction.statements()),
        Err(error) => println!("roll back {:?}: {error}", transaction.statements()),
    }
    outcome
}

#[celeriac::task]
async fn withdraw(Extension(transaction): Extension<Transaction>, amount: u64) -> anyhow::Result<()> {
    transaction.statements().push(format!("withdraw {amount}"));
    ensure!(amount <= 100, "the balance is too low");
    Ok(())
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let builder = App::builder("middleware").broker("memory://").result_backend("memory://");
    let app = builder.middleware(in_transaction).task(withdraw).build()?;
    tokio::spawn(app.worker().run());

    app.send(withdraw::new(30)).await?.get().await?;
    assert!(app.send(withdraw::new(500)).await?.get().await.is_err());
    Ok(())
}
