//! A worker runs beside axum, on a broker that the program registers. Ctrl-C lets running tasks finish, and ends both.
//!
//! `cargo run --example embedding`, then `curl -X POST` the printed URL with `/naps`, or `curl` it with `/health` or
//! `/metrics`.

use std::time::Duration;

use axum::Router;
use axum::extract::State;
use axum::http::StatusCode;
use axum::routing::{get, post};
use celeriac::broker::{self, MemoryTransport};
use celeriac::worker::{Health, Probe};
use celeriac::{App, Shutdown};

#[celeriac::task]
async fn nap() {
    println!("the nap begins");
    tokio::time::sleep(Duration::from_secs(2)).await;
    println!("the nap is over");
}

async fn start_nap(State(app): State<App>) -> StatusCode {
    app.send(nap::new()).await.map_or(StatusCode::SERVICE_UNAVAILABLE, |_| StatusCode::ACCEPTED)
}

async fn ready(State(health): State<Health>) -> StatusCode {
    health.check(Probe::Ready).map_or(StatusCode::SERVICE_UNAVAILABLE, |()| StatusCode::OK)
}

async fn metrics(State(health): State<Health>) -> String {
    health.metrics().await
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    // Any type that implements `broker::Transport` can stand behind a scheme.
    broker::register("mine", |url| Ok(MemoryTransport::named(url)));
    let app = App::builder("embedding").broker("mine://naps").task(nap).build()?;
    let worker = app.worker();

    let routes = Router::new()
        .route("/naps", post(start_nap))
        .with_state(app)
        .route("/health", get(ready))
        .route("/metrics", get(metrics))
        .with_state(worker.health());
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
    println!("listening on http://{}", listener.local_addr()?);

    // The server follows the worker, so it also ends if the worker fails.
    let shutdown = worker.shutdown_handle().reached(Shutdown::Warm);
    let server = axum::serve(listener, routes).with_graceful_shutdown(shutdown);
    let (worked, served) = tokio::join!(worker.run_until(tokio::signal::ctrl_c()), server);
    worked?;
    served?;
    println!("stopped");
    Ok(())
}
