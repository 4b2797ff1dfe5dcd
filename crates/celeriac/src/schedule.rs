//! The schedules that a program declares, and their checks.

use std::collections::BTreeMap;
use std::time::Duration;

use celeriac_beat::{Cron, Entry, Schedule as Checked, ScheduleError, Zone};
use celeriac_protocol::Value;
use celeriac_protocol::codec::{self, Serializer};
use celeriac_worker::{Call, Period, Registry, Router, SendError};

use crate::{ConfigError, TaskCall};

/// When a periodic task runs, for [`AppBuilder::schedule`](crate::AppBuilder::schedule).
/// [`AppBuilder::build`](crate::AppBuilder::build) checks it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Schedule {
    when: When,
    timezone: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum When {
    Every(Duration),
    EveryText(&'static str),
    Cron(String),
}

impl Schedule {
    /// At this interval, for the first time one interval after the first start.
    pub fn every(interval: Duration) -> Self {
        Schedule { when: When::Every(interval), timezone: None }
    }

    /// At the times of `minute hour day_of_month month_of_year day_of_week`, in UTC: `0 7 * * mon-fri`. As in Celery, the
    /// day of the month and the weekday must both match.
    pub fn cron(expression: impl Into<String>) -> Self {
        Schedule { when: When::Cron(expression.into()), timezone: None }
    }

    /// Sets the time zone of a crontab: a name such as `Europe/Berlin`, or `local`.
    #[must_use]
    pub fn timezone(self, name: impl Into<String>) -> Self {
        Schedule { timezone: Some(name.into()), ..self }
    }

    fn check(&self) -> Result<Checked, String> {
        let checked = match (&self.when, self.timezone.as_deref()) {
            (When::Cron(expression), zone) => zone
                .map_or(Ok(Zone::UTC), Zone::named)
                .and_then(|zone| Cron::parse(expression, zone))
                .map(Checked::Cron),
            (_, Some(_)) => return Err("timezone: only a crontab schedule can have a time zone".to_owned()),
            (When::Every(interval), None) => Checked::every(*interval),
            (When::EveryText(text), None) => Checked::parse_every(text),
        };
        checked.map_err(|error: ScheduleError| error.to_string())
    }
}

/// The entries, or periodic tasks, that a builder was given, by their names.
pub(crate) type Declared = BTreeMap<String, (Schedule, Result<Call, SendError>)>;

/// A checked periodic task: its description for the scheduler, and the call to send.
pub(crate) struct Periodic {
    pub entry: Entry,
    pub call: Call,
}

/// Checks and routes all periodic tasks: those of `#[task]` and those of the builder, which win if the names are equal.
/// Several schedulers may have versions of an entry, and of those with the same `destination` only the newest runs.
/// Entries named in `separate` (`celeriac_beat_separate`) get no destination, so all their versions run.
pub(crate) fn resolve(
    declared: &Declared,
    registry: &Registry,
    router: &Router,
    default_queue: &str,
    separate: &[String],
) -> Result<Vec<Periodic>, ConfigError> {
    let of_task = |name: &str| {
        let known = registry.task(name)?;
        let schedule = match known.declared.period? {
            Period::Every(text) => Schedule { when: When::EveryText(text), timezone: None },
            Period::Cron(expression, zone) => {
                Schedule { timezone: zone.map(str::to_owned), ..Schedule::cron(expression) }
            }
        };
        Some((name.to_owned(), (schedule, TaskCall::<Value>::of(&*known.task).into_call())))
    };
    let all: Declared = registry.names().into_iter().filter_map(of_task).chain(declared.clone()).collect();
    let periodic = |(name, (schedule, call)): (String, (Schedule, Result<Call, SendError>))| {
        let wrong =
            |reason| ConfigError::Setting { setting: "schedule", reason: format!("{name}: {reason}") };
        let (schedule, mut call) =
            (schedule.check().map_err(wrong)?, call.map_err(|error| wrong(error.to_string()))?);
        router.apply(&call.task, &mut call.options);
        let mut entry = Entry::new(name, call.task.clone(), schedule, details(&call));
        entry.destination = (!separate.contains(&entry.name)).then(|| destination(&call, default_queue));
        entry.queue = queue(&call, default_queue).map(str::to_owned);
        Ok(Periodic { entry, call })
    };
    all.into_iter().map(periodic).collect()
}

/// The queue to which a call goes. `None` if it goes to an exchange.
pub(crate) fn queue<'a>(call: &'a Call, default_queue: &'a str) -> Option<&'a str> {
    let options = &call.options;
    let queue = options.queue.as_deref().or(options.routing_key.as_deref()).unwrap_or(default_queue);
    options.exchange.as_deref().is_none_or(str::is_empty).then_some(queue)
}

fn destination(call: &Call, default_queue: &str) -> String {
    let exchange = call.options.exchange.as_deref().unwrap_or_default();
    let key = call.options.routing_key.as_deref().unwrap_or(default_queue);
    queue(call, default_queue).map_or_else(|| format!("{exchange} {key}"), str::to_owned)
}

/// The arguments and the routing of a call, as the same text in every process. It tells versions of an entry apart.
fn details(call: &Call) -> String {
    let Call { args, kwargs, options, .. } = call.clone();
    let parts = [
        args.into(),
        kwargs.into(),
        options.headers.into(),
        options.queue.into(),
        options.exchange.into(),
        options.routing_key.into(),
    ];
    let json = codec::encode(&sorted(Value::List(parts.into())), Serializer::Json, None);
    json.map(|json| String::from_utf8_lossy(&json.data).into_owned()).unwrap_or_default()
}

/// Sorts the keys of all maps, because an argument that was a `HashMap` has another order in each process.
fn sorted(value: Value) -> Value {
    match value {
        Value::List(items) => Value::List(items.into_iter().map(sorted).collect()),
        Value::Map(map) => {
            let entries: BTreeMap<_, _> = map.into_iter().map(|(key, value)| (key, sorted(value))).collect();
            Value::Map(entries.into_iter().collect())
        }
        other => other,
    }
}
