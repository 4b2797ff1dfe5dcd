//! Combines the command line with the app's settings, before the worker starts.
//! `report.read` describes the broker from which the worker consumes, and `report.write` the one to which it sends.

use std::path::PathBuf;
use std::sync::Arc;

use anyhow::{Context, anyhow};
use celeriac::GossipMode;
use celeriac::cli::parts::{self, Format, Level};
use celeriac_broker::{PublisherConnection, Transport};
use celeriac_python::host::MainProcess;
use celeriac_python::pool::Kind;
use celeriac_python::report::Report;
use celeriac_worker::settings::AppSettings;
use celeriac_worker::{Autoscale, Producer, RecoverySettings, Settings};

use super::log::relay;
use crate::python::error::Stop;
use crate::python::failover;
use crate::python::parse::Given;

/// The configuration of a worker, from its parsed command line ([`Given`]) and the app's report.
pub struct Setup {
    pub settings: Settings,
    pub pidfile: Option<PathBuf>,
    /// Celery's own statedb. The main process reads it at the start, and the worker writes its revoked tasks
    /// there at the end. The statedb of celeriac is a file beside it.
    pub celery_statedb: Option<String>,
    logfile: Option<String>,
}

impl Setup {
    /// # Errors
    /// When the app needs something that is not supported, or a setting is invalid.
    pub fn new(given: &Given, report: &Report) -> Result<Self, Stop> {
        if !report.unsupported.is_empty() {
            for what in &report.unsupported {
                eprintln!("celeriac: unsupported feature: {what}");
            }
            if !given.flag("ignore_unsupported") {
                return Err(Stop::Other(anyhow!(
                    "run the app with `celery worker`, or pass --ignore-unsupported to start without \
                     these features"
                )));
            }
        }
        let gossip_mode = given.text("gossip").or(report.text("celeriac_gossip"));
        let gossip_mode = gossip_mode.and_then(GossipMode::from_name).unwrap_or_default();
        let mut settings = report.settings(gossip_mode).map_err(anyhow::Error::from)?;
        parts::revokes(&mut settings)?; // reads their number and lifetime from the environment
        parts::heartbeat(&settings)?; // refuses an interval that is too long
        if let Some((max, min)) = autoscale(report) {
            settings.concurrency = min;
            settings.autoscale = Some(Autoscale { max, min, keepalive: parts::autoscale_keepalive()? });
        } else if pool_kind(report) == Some(Kind::Solo) {
            // The pool still runs one task, but the prefetch count follows the option.
            settings.concurrency = report.worker.concurrency;
        }
        let file = |name: Option<&str>| {
            let expanded = name.map(|name| file_name(name, &settings.hostname, report));
            expanded.transpose().map_err(Stop::Usage)
        };
        let celery_statedb = file(report.worker.statedb.as_deref())?;
        let pidfile = file(report.worker.pidfile.as_deref())?.map(PathBuf::from);
        let logfile = file(report.worker.logfile.as_deref())?;
        settings.statedb = celery_statedb.as_ref().map(|path| PathBuf::from(format!("{path}.celeriac")));
        Ok(Setup { settings, pidfile, celery_statedb, logfile })
    }

    /// Starts the log. This process writes it if it formats the report's sample records exactly as the app's logging does.
    /// Otherwise, or if the report demands it by a level in `log_through_app`, it relays each line to the main process.
    pub fn start_log(&self, report: &Report, main: &Arc<MainProcess>) -> Result<(), Stop> {
        let format = report.text("worker_log_format").map(Format::parse).unwrap_or_default();
        let level = Level::from_number(report.worker.loglevel);
        // Like Celery, colours are used on terminals only, even if the app asks for them.
        let log = parts::open_log(level, format, self.logfile.clone(), report.is_colourless())?;
        let differs = report.log_samples().iter().any(|(level, time, message, line)| {
            log.line_at(Level::from_number(*level), *time, message) != *line
        });
        let installed =
            match report.worker.log_through_app.map(Level::from_number).or(differs.then_some(level)) {
                Some(level) => tracing::subscriber::set_global_default(relay(level, main.clone(), log)),
                None => tracing::subscriber::set_global_default(log.lines()),
            };
        Ok(installed.map_err(anyhow::Error::from)?)
    }
}

/// Expands `%n` and the like. Since Celery 5.7, `%%` is a percent sign (`celery/utils/text.py`, `simple_format`).
fn file_name(name: &str, node: &str, report: &Report) -> Result<String, String> {
    let pieces = if report.is_celery_5_7() { name.split("%%").collect() } else { vec![name] };
    let pieces = pieces.into_iter().map(|piece| parts::file_name(piece, node));
    Ok(pieces.collect::<Result<Vec<_>, _>>()?.join("%"))
}

/// The pool of the app; `None` for a class of its own.
pub fn pool_kind(report: &Report) -> Option<Kind> {
    Kind::from_name(&report.worker.pool)
}

/// The bounds of autoscaling, larger first. The pool solo has none.
fn autoscale(report: &Report) -> Option<(usize, usize)> {
    report.worker.autoscale.filter(|(max, _)| *max > 0 && pool_kind(report) != Some(Kind::Solo))
}

/// A log line for each thing that the app has configured and this worker ignores.
pub fn notes(report: &Report) -> Vec<String> {
    let mut notes = report.read.unsupported.clone();
    // Both brokers may ignore the same option.
    notes.extend(
        report.write.unsupported.iter().filter(|note| !report.read.unsupported.contains(note)).cloned(),
    );
    let (facts, kind) = (&report.worker, pool_kind(report));
    if facts.autoscale.is_some() && autoscale(report).is_none() {
        notes.push("--autoscale has no effect: the solo pool runs one task at a time".to_owned());
    }
    if kind == Some(Kind::Threads) && (facts.time_limit.is_some() || facts.soft_time_limit.is_some()) {
        notes.push(
            "Time limits have no effect in the threads pool, as in Celery: a thread cannot be terminated"
                .to_owned(),
        );
    }
    if let Some(mode) = report.text("celeriac_gossip").filter(|mode| GossipMode::from_name(mode).is_none()) {
        notes.push(format!("celeriac_gossip: {mode:?} is ignored; expected watch, classic or stream"));
    }
    if report.uses_celery_pool() && report.has("celeriac_max_deliveries") {
        notes.push(
            "celeriac_max_deliveries counts only whole workers: the app's own classes acknowledge its tasks"
                .to_owned(),
        );
    }
    notes
}

/// The URL of the second broker, for events and remote control.
pub fn control_url(report: &Report) -> Option<String> {
    let of_app = report.text("celeriac_control_url").filter(|url| !url.is_empty());
    crate::python::control_url(of_app.map(str::to_owned))
}

/// The limit store of a worker. It fails if the worker could not obey the limits of its tasks.
pub fn limit_store(report: &Report) -> anyhow::Result<Option<celeriac_limits::Store>> {
    let registry = report.registry();
    let broker = report.write.url_for_limits().filter(|_| registry.has_limits());
    let store = celeriac::connect::limit_store(report.config()?.celeriac_limits_url.as_deref(), broker)?;
    registry.check_enforcement(store.is_some()).map_err(anyhow::Error::msg)?;
    registry.check_limits().map_err(anyhow::Error::msg)?;
    Ok(store)
}

/// The producer that sends the worker's own messages. It connects when it first sends.
pub fn producer(report: &Report, credentials: &failover::AskApp) -> anyhow::Result<Producer> {
    producer_on(failover::transport(&report.write, credentials)?, report)
}

/// Like [`producer`], but on PostgreSQL it reuses the worker's `reading` transport, and so shares its two connections.
pub fn producer_beside(
    reading: &Arc<dyn Transport>,
    report: &Report,
    credentials: &failover::AskApp,
) -> anyhow::Result<Producer> {
    if reading.name() == "postgresql" && report.read.urls().eq(report.write.urls()) {
        return producer_on(reading.clone(), report);
    }
    producer(report, credentials)
}

fn producer_on(transport: Arc<dyn Transport>, report: &Report) -> anyhow::Result<Producer> {
    let publisher = Arc::new(PublisherConnection::new(transport));
    let mut producer = Producer::new(publisher, report.producer_settings()?);
    if let Some(url) = control_url(report) {
        producer = producer.control_broker(celeriac::connect::control_transport(&url)?);
    }
    if report.config()?.celeriac_keep_failed {
        producer.failed_store().context("celeriac_keep_failed")?;
    }
    Ok(producer)
}

/// The settings that all workers of the app share. Recovery must know whether the broker confirms what tasks send by
/// the `sending` transport, and that Celery's own pools send retries without telling the messenger.
pub fn app_settings(report: &Report, sending: &dyn Transport) -> anyhow::Result<AppSettings> {
    let (id, config, policy) = (report.app_id(), report.config()?, report.policy()?);
    let recovery = RecoverySettings::new(&id, report.text("result_backend"), &config, policy)
        .confirming_sends(report.confirms_sends(sending, policy.holds_results))
        .hiding_retries(report.uses_celery_pool());
    Ok(AppSettings { id: Some(id), ..AppSettings::new(config, recovery) })
}
