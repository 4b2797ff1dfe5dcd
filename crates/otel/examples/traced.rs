//! A worker and client that sends its spans to the collector at `OTEL_EXPORTER_OTLP_ENDPOINT`.

use std::error::Error;
use std::process::ExitCode;
use std::time::Duration;

use celeriac::otel::opentelemetry::global;
use celeriac::otel::opentelemetry::trace::Tracer;
use celeriac::{App, Task, TaskError};

/// A span that a task creates is a child of the task's span.
#[celeriac::task(name = "shop.price")]
async fn price(items: u32) -> u32 {
    global::tracer("shop").in_span("look up", |_| items.saturating_mul(3))
}

/// The same holds for a blocking task.
#[celeriac::task(name = "shop.invoice")]
fn invoice(amount: u32) -> String {
    global::tracer("shop").in_span("render", |_| format!("{amount} EUR"))
}

/// Retries and failures stay in the trace.
#[celeriac::task(name = "shop.charge", bind)]
async fn charge(task: Task, total: String) -> Result<(), TaskError> {
    if task.retries() == 0 {
        return Err(task.retry_in(Duration::ZERO));
    }
    Err(TaskError::new("ValueError", format!("cannot charge {total}")))
}

fn main() -> Result<ExitCode, Box<dyn Error>> {
    let _exporter = celeriac::otel::export("shop")?;
    let app = App::builder("shop").task(price).task(invoice).task(charge).build()?;
    Ok(celeriac::cli::main(app))
}
