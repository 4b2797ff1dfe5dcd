//! Tasks share state, such as a pool of connections, without a global.
//!
//! `cargo run --example state`

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use celeriac::extract::State;
use celeriac::{App, Task};

/// Each call gets a clone, so what they share is behind an `Arc`.
#[derive(Clone, Default)]
struct Visits(Arc<AtomicU64>);

/// Only `name` is an argument. The worker provides the other parameters.
#[celeriac::task]
async fn greet(State(visits): State<Visits>, task: Task, name: String) -> String {
    let number = visits.0.fetch_add(1, Ordering::Relaxed) + 1;
    format!("{}: {name} is visitor {number}", task.name())
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let builder = App::builder("state").broker("memory://").result_backend("memory://").task(greet);

    // Missing state is found before any task runs.
    if let Err(error) = builder.clone().build() {
        println!("{error}");
    }

    let app = builder.state(Visits::default()).build()?;
    tokio::spawn(app.worker().run());
    for name in ["Ada", "Grace"] {
        println!("{}", app.send(greet::new(name.to_owned())).await?.get().await?);
    }
    Ok(())
}
