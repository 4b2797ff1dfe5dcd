//! The process that talks to the broker for the scheduler of a Python app. Python chooses its [`Mode`]: this process
//! decides when entries are due (`Shared`), only holds the leader's lease for the app's own scheduler class (`Leased`),
//! or runs `celeriac schedule` (`Command`). The *link* is the socket to Python.
//!
//! If the broker cannot elect a leader, Celery's own scheduler runs standalone, and this process only serves health checks.

use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, anyhow};
use celeriac::cli::parts::{self, BeatHealth, Health, Level, Lines, ScheduleOptions, ledger_broker};
use celeriac_beat::{Entry, Instance, Record, Role, Rules, Schedule, Scheduler, Status};
use celeriac_broker::{Error, Transport};
use celeriac_protocol::Value;
use celeriac_python::beat::{Mode, Publishing, PythonSender, Start, serve_lease};
use celeriac_python::client::AppLink;
use celeriac_python::report::Broker;
use clap::Parser;
use tokio::sync::watch;

use super::metrics;
use crate::python::error::Stop;
use crate::python::{control_url, failover, link};

/// The delay of the first report of the last runs to Python, and the interval of later ones, which is Celery's too.
const FIRST_REPORT: Duration = Duration::from_secs(2);
const REPORT: Duration = Duration::from_secs(180);

/// Runs until the app's process stops it or has ended. `words[at]` is the command, and the link's descriptor follows.
pub fn run(words: &[String], at: usize) -> Result<ExitCode, Stop> {
    link::run(words.get(at + 1), "beat", serve)
}

async fn serve(link: Arc<AppLink>, start: Value) {
    match work(&link, start).await {
        Ok(last_runs) => link.finish("stopped", last_runs).await,
        Err(stop) => link.finish("exit", i64::from(stop.print()).into()).await,
    }
}

struct Brokers {
    /// The broker that elects the leader and keeps the last runs.
    ledger: Arc<dyn Transport>,
    /// Whether `ledger` is the broker of `celeriac_control_url`. Python then publishes the tasks to the other one.
    is_second: bool,
    publishing: Publishing,
}

/// Runs the mode that Python has chosen until Python stops it. Returns the last runs that this instance knows.
async fn work(link: &Arc<AppLink>, start: Value) -> Result<Value, Stop> {
    let start = Start::read(&{ start }).map_err(|error| anyhow!(error))?;
    let brokers = brokers(link, &start);
    if let Mode::Command(words) = &start.mode {
        let options = ScheduleOptions::try_parse_from(words).map_err(|error| anyhow!(error))?;
        let broker = brokers.as_ref().map(|brokers| &*brokers.ledger).map_err(String::clone);
        options.run(broker, Some(&start.app), start.own_queues.as_deref()).await?;
        return Err(Stop::Reported(0)); // a success: `serve` tells Python to exit with this code
    }
    let logger = link.clone();
    let lines = Lines::new(Level::from_number(start.loglevel), move |event: &tracing::Event<'_>| {
        logger.log(Level::of(event.metadata()).number(), parts::text(event));
    });
    tracing::subscriber::set_global_default(lines).context("cannot start the log")?;
    let status = Arc::new(Status::default());
    let health = Arc::new(BeatHealth::new(status.clone()));
    // Unless a worker embeds the scheduler, this serves health checks. `|_| None` gives them no command line options.
    let _served = match start.is_embedded {
        true => None,
        false => Some(Health::of_beat(|_| None, health.clone()).await?),
    };
    start.metrics_socket.map(|name| tokio::spawn(metrics::serve(name, health.clone())));
    let app = App { link, health: &health, status: &status, id: start.app };
    // Why this instance runs standalone, unless the app has asked for that.
    let reason = match (start.mode, brokers) {
        (Mode::Shared(entries, rules), Ok(brokers)) => match app.share(brokers, entries, rules).await {
            Ok(last_runs) => return Ok(last_runs),
            Err(error) => Some(error.to_string()),
        },
        (Mode::Leased(class, version), Ok(brokers)) => match app.lease(brokers, (&class, &version)).await {
            Ok(last_runs) => return Ok(last_runs),
            Err(error) => Some(error.to_string()),
        },
        (Mode::Shared(..) | Mode::Leased(..), Err(reason)) => Some(reason),
        _ => None,
    };
    link.tell("standalone", reason.into()).await;
    status.set_role(Role::Standalone);
    while app.responds().await {
        link.interrupted().await; // waits until Python is silent, stops or has ended
    }
    Ok(Value::Null)
}

fn brokers(link: &Arc<AppLink>, start: &Start) -> Result<Brokers, String> {
    let ask = link::credentials(link);
    let second = control_url(start.control_url.clone()).map(|url| celeriac::connect::control_transport(&url));
    let second = second.transpose().map_err(|error| error.to_string())?;
    // An unusable broker of the tasks is no error yet: kombu may reach it, while the second broker elects the leader.
    let broker = start.broker.as_ref().map_err(String::clone);
    let tasks =
        broker.and_then(|broker| failover::transport(broker, &ask).map_err(|error| error.to_string()));
    // A broker in this process's memory is useless, because Python does not see it.
    let tasks = tasks.and_then(|tasks| {
        let reason = || format!("the {} transport is not shared between processes", tasks.name());
        if tasks.capabilities().durable { Ok(tasks) } else { Err(reason()) }
    });
    let (ledger, is_second) = match (tasks, &second) {
        (Ok(tasks), _) => ledger_broker(&tasks, second.as_ref())?,
        // Python publishes, so this build need not know the broker of the tasks.
        (Err(_), Some(second)) => (ledger_broker(second, None)?.0, true),
        (Err(reason), None) => return Err(reason),
    };
    let unknown = Broker { url: String::new(), alternatives: Vec::new(), unsupported: Vec::new() };
    let broker = start.broker.as_ref().unwrap_or(&unknown);
    Ok(Brokers { publishing: Publishing::new(ledger.clone(), broker), ledger, is_second })
}

/// `time` is in microseconds since 1970: all runs that were due by then are sent or skipped.
fn last_run(name: &str, time: i64, runs: u64) -> Value {
    Value::List(vec![name.into(), time.into(), runs.into()])
}

struct App<'a> {
    link: &'a Arc<AppLink>,
    health: &'a BeatHealth,
    status: &'a Arc<Status>,
    id: String,
}

impl App<'_> {
    /// Schedules the app's entries whenever this instance is the leader. Returns their last runs.
    async fn share(&self, brokers: Brokers, entries: Vec<Entry>, rules: Rules) -> Result<Value, Error> {
        for entry in &entries {
            if let Schedule::Broken(reason) = &entry.schedule {
                tracing::error!("beat: The entry {:?} is invalid and does not run: {reason}", entry.name);
            }
        }
        self.link.tell("publishes", brokers.is_second.into()).await;
        let instance = Instance::new(brokers.ledger, self.id.clone(), self.status.clone());
        let sender = Arc::new(PythonSender::new(self.link.clone(), brokers.publishing));
        let mut scheduler = Scheduler::new(&instance, entries, rules, sender);
        let scheduling = async {
            while self.responds().await {
                scheduler.run(&instance, self.link.interrupted()).await?;
            }
            Ok(())
        };
        let ended: Result<(), Error> = tokio::select! {
            ended = scheduling => ended,
            never = self.report_last_runs() => never,
        };
        let last_run = |record: &Record| last_run(&record.name, record.after, record.runs);
        let last_runs: Vec<_> = scheduler.records().map(last_run).collect();
        if ended.is_err() && !last_runs.is_empty() {
            // Celery's scheduler goes on from them.
            self.link.tell("last_runs", Value::List(last_runs.clone())).await;
        }
        ended.map(|()| Value::List(last_runs))
    }

    /// Sends the last runs to Python regularly. It writes them to Celery's schedule file, which health checks may read.
    async fn report_last_runs(&self) -> ! {
        let mut pause = FIRST_REPORT;
        loop {
            tokio::time::sleep(std::mem::replace(&mut pause, REPORT)).await;
            let entries = self.status.entries().into_iter();
            let entries = entries.map(|(name, entry)| last_run(&name, entry.after, entry.runs));
            self.link.tell("last_runs", Value::List(entries.collect())).await;
        }
    }

    /// Lets the app's own scheduler run whenever this instance is the leader. `scheduler` is its class and version.
    async fn lease(&self, brokers: Brokers, scheduler: (&str, &str)) -> Result<Value, Error> {
        self.link.tell("publishes", brokers.is_second.into()).await;
        let instance = Instance::new(brokers.ledger, self.id.clone(), self.status.clone());
        let (current, terms) = watch::channel(None);
        let competing = async {
            while self.responds().await {
                instance.lease(scheduler, &current, self.link.interrupted()).await?;
            }
            Ok(Value::Null)
        };
        tokio::select! {
            ended = competing => ended,
            never = serve_lease(self.link, &brokers.publishing, self.status, terms) => never,
        }
    }

    /// Waits while the app's process is silent. Returns false if it stops or has ended.
    async fn responds(&self) -> bool {
        if self.link.is_silent() {
            tracing::warn!("beat: The app's process did not respond, so this instance gave up the lead.");
            self.health.set_responding(false);
        }
        let responds = self.link.responds().await;
        self.health.set_responding(true);
        responds
    }
}
