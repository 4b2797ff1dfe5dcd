//! What only the store in PostgreSQL has to do.

mod beside;
mod edits;
mod moves;
mod random;
mod servers;
mod snapshots;

use std::time::{Duration, Instant};

use celeriac_testkit::{Postgres, Proxy};
use tokio::time::sleep;

/// Polls until a query gives this answer.
async fn until(server: &Postgres, database: &str, query: &str, expected: &str) {
    let begun = Instant::now();
    while server.sql(database, query) != expected {
        assert!(begun.elapsed() < Duration::from_secs(90), "{query} does not give {expected}");
        sleep(Duration::from_millis(20)).await;
    }
}

fn behind(proxy: &Proxy, url: &str) -> String {
    url.replace(&format!(":{}/", proxy.target()), &format!(":{}/", proxy.port()))
}
