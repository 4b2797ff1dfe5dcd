//! Finds the servers of an app, for celeriac's own commands that need nothing else of it.

use std::env;
use std::path::Path;

use anyhow::Context;
use celeriac_python::host::{MainProcess, Started, find_python};
use celeriac_python::report::Report;

use super::error::Stop;
use super::parse::parse;
use super::start_message::start_message;

/// The URLs that a worker would use.
pub struct Urls {
    /// It has the transport options as parameters.
    pub broker: String,
    /// An invalid setting fails only the command that needs this one.
    pub limits: anyhow::Result<Option<String>>,
}

/// The URLs of a worker with these global options. This imports the app and stops its process again.
///
/// # Errors
/// When the command line is invalid, or the app cannot be loaded.
pub fn of(globals: &[String]) -> Result<Urls, Stop> {
    let given = parse(globals).map_err(Stop::Usage)?;
    let python = env::current_dir()
        .context("cannot read the current directory")?
        .join(find_python(given.text("executable").map(Path::new))?);
    if let Some(folder) = given.text("workdir") {
        env::set_current_dir(folder).with_context(|| folder.to_owned())?;
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.context("cannot start the async runtime")?.block_on(async {
        let Started { main, report, .. } =
            MainProcess::start(&python, &start_message(&given, globals).into(), &[]).await?;
        main.stop().await;
        let report = Report::read(&report).map_err(anyhow::Error::from)?;
        let broker = report.write.url_for_limits().map(str::to_owned);
        let limits = report.config().map(|extra| match extra.celeriac_limits_url {
            url if celeriac_limits::is_off(url.as_deref()) => None,
            url => url.filter(|url| !url.is_empty()).or(broker),
        });
        Ok(Urls { broker: report.read.url, limits: limits.map_err(anyhow::Error::from) })
    })
}
