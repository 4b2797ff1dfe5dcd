//! Starts the messenger of a scheduler, a monitor or `export-config`.
//!
//! A messenger is this program as a child of the Python process that has loaded the app. The link is their socket.

use std::process::ExitCode;
use std::sync::Arc;

use anyhow::{Context, anyhow};
use celeriac::cli::parts;
use celeriac_protocol::Value;
use celeriac_python::client::AppLink;
use futures_util::FutureExt;
use tokio::signal::unix::{SignalKind, signal};

use super::credentials::AskApp;
use super::error::Stop;
use super::inherited;

/// Runs the messenger of a command. `serve` gets the link at the descriptor `fd`, and its first message.
pub fn run<F: Future<Output = ()>>(
    fd: Option<&String>,
    command: &str,
    serve: fn(Arc<AppLink>, Value) -> F,
) -> Result<ExitCode, Stop> {
    let socket = fd.and_then(|fd| inherited::socket(fd));
    let socket = socket.ok_or_else(|| anyhow!("this command is internal; use `celeriac {command}`"))?;
    parts::on_one_thread(|| async move {
        // A terminal or a service manager signals all processes. This one ignores that, and ends when Python says so.
        for kind in
            [SignalKind::interrupt(), SignalKind::terminate(), SignalKind::hangup(), SignalKind::quit()]
        {
            drop(signal(kind).context("cannot install signal handlers")?);
        }
        // This fails if the app's process has ended.
        if let Ok((link, start)) = AppLink::open(socket).await {
            serve(link, start).await;
        }
        anyhow::Ok(())
    })??;
    Ok(ExitCode::SUCCESS)
}

/// Asks the app's credential providers.
pub fn credentials(link: &Arc<AppLink>) -> AskApp {
    let link = link.clone();
    Arc::new(move |name| {
        let link = link.clone();
        async move { link.ask("credentials", name.into()).await }.boxed()
    })
}
