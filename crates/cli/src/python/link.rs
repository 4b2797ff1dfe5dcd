//! The start of the messenger of a scheduler or a monitor.

use std::os::unix::net::UnixStream;
use std::sync::Arc;

use anyhow::{Context, Result};
use celeriac_protocol::Value;
use celeriac_python::client::AppLink;
use futures_util::FutureExt;
use tokio::signal::unix::{SignalKind, signal};

use super::credentials::AskApp;

/// The link to the app's process, and its first message. `None` if that process has ended.
pub async fn open(socket: UnixStream) -> Result<Option<(Arc<AppLink>, Value)>> {
    // A terminal or a service manager signals all processes, and Python decides.
    for kind in [SignalKind::interrupt(), SignalKind::terminate(), SignalKind::hangup(), SignalKind::quit()] {
        drop(signal(kind).context("cannot install signal handlers")?);
    }
    Ok(AppLink::open(socket).await.ok())
}

/// Asks the app's credential providers.
pub fn credentials(link: &Arc<AppLink>) -> AskApp {
    let link = link.clone();
    Arc::new(move |name| {
        let link = link.clone();
        async move { link.ask("credentials", name.into()).await }.boxed()
    })
}
