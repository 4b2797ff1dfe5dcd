//! The first message of a scheduler's Python process (`python/celeriac/beat/start.py`).

use std::time::Duration;

use celeriac_beat::time::micros;
use celeriac_beat::{Cron, Entry, Rules, Schedule, Zone, app_id};
use celeriac_protocol::Value;

use crate::report::fields::Fields;
use crate::report::{Broker, ReportError};

/// What the messenger does.
#[derive(Debug)]
#[non_exhaustive]
pub enum Mode {
    /// It decides when these entries are due, in place of Celery's own scheduler classes.
    Shared(Vec<Entry>, Rules),
    /// The app's scheduler class decides, and the messenger holds the leader's lease. Has that class and its version.
    Leased(String, String),
    /// Python schedules without a leader, and the messenger only serves health checks.
    Standalone,
    /// It runs `celeriac schedule` with these arguments.
    Command(Vec<String>),
}

/// What the messenger of a scheduler learns about the app.
#[derive(Debug)]
pub struct Start {
    pub mode: Mode,
    /// Identifies the app on its broker.
    pub app: String,
    /// The queues whose entries a command may change; `None` for all entries of the app.
    pub own_queues: Option<Vec<String>>,
    /// The broker of the tasks, or why it cannot be used.
    pub broker: Result<Broker, String>,
    /// `celeriac_control_url`.
    pub control_url: Option<String>,
    /// Python's number of the lowest level that is logged.
    pub loglevel: i64,
    /// Whether this scheduler is embedded in a worker (`--beat`). The options of health checks then apply to that
    /// worker.
    pub is_embedded: bool,
    /// The name of the abstract socket from which that worker reads the metrics.
    pub metrics_socket: Option<String>,
}

impl Start {
    /// Reads the message.
    ///
    /// # Errors
    /// When it comes from another version, or a setting is invalid.
    pub fn read(start: &Value) -> Result<Self, ReportError> {
        let start = Fields::of("conf", start)?;
        let text = |name| start.text(name).unwrap_or_default();
        if text("celeriac") != env!("CARGO_PKG_VERSION") {
            let reason = format!(
                "the package has version {}, but the command has version {}; reinstall celeriac",
                text("celeriac"),
                env!("CARGO_PKG_VERSION")
            );
            return Err(start.wrong("celeriac", reason));
        }
        let mode = match &*text("mode") {
            "shared" => {
                let separate = start.texts("celeriac_beat_separate");
                let entries = start.list("entries").iter().map(|one| entry(one, &separate));
                Mode::Shared(entries.collect(), rules(&start)?)
            }
            "leased" => Mode::Leased(text("class"), text("version")),
            "command" => Mode::Command(start.texts("words")),
            _ => Mode::Standalone,
        };
        // In place of a connection that it cannot describe, Python sends the reason as text.
        let broker = match start.part("connection") {
            Ok(connection) => Broker::read(&connection, &start).map_err(|error| error.to_string()),
            Err(_) => Err(text("connection")),
        };
        Ok(Start {
            mode,
            app: start
                .text("celeriac_beat_name")
                .unwrap_or_else(|| app_id(&text("main"), &text("task_default_queue"))),
            own_queues: start.truth("names_queues").then(|| start.texts("own_queues")),
            broker,
            control_url: start.text("celeriac_control_url"),
            loglevel: start.number("loglevel")?.unwrap_or_default(),
            is_embedded: start.truth("is_embedded"),
            metrics_socket: start.text("metrics_socket"),
        })
    }
}

fn rules(start: &Fields<'_>) -> Result<Rules, ReportError> {
    Ok(Rules {
        catches_up: start.truth("celeriac_beat_catch_up"),
        cron_deadline: start.seconds("beat_cron_starting_deadline")?.map(micros),
        max_interval: start.seconds("beat_max_loop_interval")?.map_or(Rules::default().max_interval, micros),
    })
}

/// Reads a tuple: 0 name, 1 task, 2 details, 3 kind, 4 schedule, 5 zone, 6 destination, 7 queue, 8 start, 9 last run,
/// 10 runs. The last two come from Celery's schedule file. Of the entries with the same name and destination only one
/// runs, so those that `celeriac_beat_separate` names (`separate`) get no destination. [`Entry`] explains its fields.
fn entry(entry: &Value, separate: &[String]) -> Entry {
    let part = |index: usize| entry.as_list().and_then(|parts| parts.get(index)).unwrap_or(&Value::Null);
    let text = |index| part(index).as_str().unwrap_or_default().to_owned();
    let schedule = match &*text(3) {
        "every" => {
            Schedule::every(Duration::from_micros(part(4).as_i64().unwrap_or(0).max(0).unsigned_abs()))
        }
        "cron" => match Zone::named(&text(5)) {
            Ok(zone) => Cron::parse(&text(4), zone).map(Schedule::Cron),
            // Rust does not know the zone, so Python evaluates this schedule.
            Err(_) => Ok(Schedule::External(format!("{} {}", text(4), text(5)))),
        },
        "external" => Ok(Schedule::External(text(4))),
        _ => Ok(Schedule::Broken(text(4))),
    };
    let schedule = schedule.unwrap_or_else(|error| Schedule::Broken(error.to_string()));
    let mut entry = Entry::new(text(0), text(1), schedule, text(2));
    entry.destination = part(6).as_str().filter(|_| !separate.contains(&entry.name)).map(str::to_owned);
    entry.queue = part(7).as_str().map(str::to_owned);
    entry.start = part(8).as_i64();
    entry.imported = part(9).as_i64().map(|time| (time, part(10).as_i64().unwrap_or(0).unsigned_abs()));
    entry
}
