//! Checks that the limit store works, and looks for running workers that would ignore the limits of the app's tasks.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use celeriac::__private::ClientParts;
use celeriac_limits::{Query, Store};
use celeriac_protocol::Map;
use celeriac_protocol::codec::Serializer;
use celeriac_worker::disobeying;
use tokio::time::timeout;

use super::app::Worker;
use super::findings::{About, Area, Findings};
use super::process::AppProcess;
use crate::python::messenger::setup::{limit_store, producer};

/// How long the running workers have to answer.
const REPLIES: Duration = Duration::from_millis(1500);

pub async fn examine(worker: &Worker, process: &AppProcess, findings: &mut Findings) {
    let registry = worker.report.registry();
    for warning in registry.unshared_unique_keys() {
        findings
            .about(Area::App, None)
            .warning("limits", warning)
            .advise("Give them one unique_group, or begin each unique_key with a word of its own.");
    }
    let Ok(Some(store)) = limit_store(&worker.report) else { return };
    let lacks_schema = findings.lacks_schema;
    let mut about = findings.about(Area::LimitStore, Some(store.display_url()));
    // The running workers that use the store, and so obey the limits.
    let obeying = match within(process, store.list(Query::default())).await {
        Ok(listing) => listing.workers,
        Err(error) => {
            let advice = "Limited tasks wait until it works. Check the URL, and the user's permissions.";
            return about.error("connection", error).advise(advice);
        }
    };
    let limited = registry.check_limits().unwrap_or_default();
    about.ok(
        "connection",
        format!("tasks with limits: {}, workers that use it: {}", limited.len(), obeying.len()),
    );
    durability(&store, process, &mut about).await;
    if limited.is_empty() {
        return;
    }
    if lacks_schema {
        return about.not_checked("other workers", "the broker's schema is not ready");
    }
    if obeying.is_empty() {
        // Asking by remote control would create its exchanges, and a check must not change a new broker.
        return about.not_checked("other workers", "no worker uses the store yet; the first one asks them");
    }
    match within(process, others(worker, process, &obeying)).await {
        Ok(warnings) => warnings.iter().for_each(|warning| {
            about
                .warning("other workers", warning)
                .advise("Replace it, or route the limited tasks to a queue of their own.");
        }),
        Err(error) => about.not_checked("other workers", error),
    }
}

async fn durability(store: &Store, process: &AppProcess, about: &mut About<'_>) {
    match within(process, store.risks()).await {
        Ok(risks) => {
            risks.into_iter().for_each(|(risk, advice)| about.warning("durability", risk).advise(advice))
        }
        Err(error) => about.not_checked("durability", error),
    }
}

/// A warning for each running worker that shares a queue with this one and is unknown to the store.
async fn others(worker: &Worker, process: &AppProcess, obeying: &[String]) -> Result<Vec<String>> {
    let settings = worker.settings.clone();
    let reads_json =
        settings.accept.allows(Serializer::Json.content_type()) && !worker.facts.main.replaces_json;
    ensure!(settings.enable_remote_control && reads_json, "they are asked by remote control in JSON");
    let producer = Arc::new(producer(&worker.report, &process.credentials())?);
    let control = Arc::new(ClientParts { settings, producer: producer.clone(), codec: None }).control();
    let replies = control.reply().timeout(REPLIES).broadcast("active_queues", Map::new()).await;
    producer.close().await;
    let (replies, queues) = (replies?, worker.settings.consumed().to_vec());
    let others = replies.iter().filter(|reply| !obeying.contains(&reply.node));
    Ok(others.filter_map(|reply| disobeying(&reply.node, &reply.value, &queues)).collect())
}

async fn within<T, E>(process: &AppProcess, work: impl Future<Output = Result<T, E>>) -> Result<T>
where
    anyhow::Error: From<E>,
{
    Ok(timeout(process.timeout + REPLIES, work).await.ok().context("no answer in time")??)
}
