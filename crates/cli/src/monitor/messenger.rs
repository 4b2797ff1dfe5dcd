//! The process that runs `monitor`, `failed`, `limits` or `show` for a Python app. It is a child of the app's process,
//! which answers its questions over a socket, the *link*.

use std::process::ExitCode;
use std::sync::Arc;

use anyhow::Result;
use celeriac_broker::PublisherConnection;
use celeriac_monitor::Client;
use celeriac_protocol::Value;
use celeriac_python::client::{AppLink, MonitorStart};
use celeriac_worker::Producer;

use super::command::Command;
use super::python_app::PythonApp;
use crate::python::{Stop, control_url, failover, link};

/// Runs until the command ends, or the app's process stops it or has ended. The next word is the link's descriptor.
pub fn run(words: &[String], at: usize) -> Result<ExitCode, Stop> {
    link::run(words.get(at + 1), "monitor", serve)
}

async fn serve(link: Arc<AppLink>, start: Value) {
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
}

/// Builds the command and its client from `start`, the message in which Python describes the app. The client's actions
/// are confined to the tasks and queues of that app.
fn prepare(link: &Arc<AppLink>, start: Value) -> Result<(Command, Client)> {
    let start = MonitorStart::read(&start)?;
    let transport = failover::transport(&start.broker, &link::credentials(link))?;
    let mut producer = Producer::new(Arc::new(PublisherConnection::new(transport)), start.producer);
    if let Some(url) = control_url(start.control_url) {
        producer = producer.control_broker(celeriac::connect::control_transport(&url)?);
    }
    let MonitorStart { tasks, has_results, replaces_json, .. } = start;
    let app = Arc::new(PythonApp { link: link.clone(), tasks, has_results, replaces_json });
    let broker_as_store = start.broker.url_for_limits().filter(|_| start.needs_limits);
    let limits = celeriac::connect::limit_store(start.limits_url.as_deref(), broker_as_store)?;
    let client = Client::new(start.settings, producer, app.clone(), app, start.schedule_id)
        .with_limits(limits)
        .confined(start.app_id, start.own_queues, start.names_queues)
        .routing_to(start.routed_queues);
    Ok((Command::parse(&start.words)?, client))
}
