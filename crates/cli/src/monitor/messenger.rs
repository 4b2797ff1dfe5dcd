//! The process that runs `monitor` or `failed` for a Python app.

use std::process::ExitCode;
use std::sync::Arc;

use anyhow::Result;
use celeriac::cli::parts;
use celeriac_broker::PublisherConnection;
use celeriac_monitor::Client;
use celeriac_protocol::Value;
use celeriac_python::client::{AppLink, MonitorStart};
use celeriac_worker::Producer;

use super::command::Command;
use super::python_app::PythonApp;
use crate::python::{Stop, failover, link};

/// Runs until the command ends, or the app's process stops it or has ended.
pub fn run(words: &[String], at: usize) -> Result<ExitCode, Stop> {
    link::run(words.get(at + 1), "monitor", serve)
}

async fn serve(link: Arc<AppLink>, start: Value) -> Result<(), Stop> {
    let stopped = async {
        while link.responds().await {
            link.interrupted().await;
        }
    };
    let code = match prepare(&link, start) {
        Ok((command, client)) => command.run(client, stopped).await,
        Err(error) => Stop::from(error).print(),
    };
    link.finish("exit", i64::from(code).into()).await;
    Ok(())
}

fn prepare(link: &Arc<AppLink>, start: Value) -> Result<(Command, Client)> {
    let MonitorStart {
        words,
        broker,
        control_url,
        limits_url,
        needs_limits,
        settings,
        producer,
        schedule_id,
        app_id,
        own_queues,
        routed_queues,
        names_queues,
        tasks,
        has_results,
        replaces_json,
        ..
    } = MonitorStart::read(&start)?;
    let transport = failover::transport(&broker, &link::credentials(link))?;
    let mut producer = Producer::new(Arc::new(PublisherConnection::new(transport)), producer);
    if let Some(url) = parts::control_url().or(control_url) {
        producer = producer.control_broker(celeriac::connect::control_transport(&url)?);
    }
    let app = Arc::new(PythonApp { link: link.clone(), tasks, has_results, replaces_json });
    let limits = celeriac::connect::limit_store(
        limits_url.as_deref(),
        broker.url_for_limits().filter(|_| needs_limits),
    )?;
    let client = Client::new(settings, producer, app.clone(), app, schedule_id).with_limits(limits);
    Ok((Command::parse(&words)?, client.confined(app_id, own_queues, names_queues).routing_to(routed_queues)))
}
