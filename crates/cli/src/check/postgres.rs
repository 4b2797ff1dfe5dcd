//! Checks PostgreSQL as the broker. The transport's connection would install the schema, so the check opens its own.

use std::time::Duration;

use celeriac::cli::parts::plural;
use celeriac_broker::description::Quirks;
use celeriac_broker::{Error, Transport};
use celeriac_postgres::PostgresTransport;
use celeriac_postgres::admin::{Admin, ConnectionLimit, Facts, Holder, MOST_COUNTED, SchemaState};
use celeriac_protocol::Map;
use celeriac_worker::TaskQueue;

use super::app::Worker;
use super::findings::About;
use super::process::AppProcess;
use super::requests::{reason, within};
use super::uses;

/// The connections of a worker, without those of its pool and its scheduler.
const OWN_CONNECTIONS: usize = 2;
/// A snapshot, which keeps VACUUM from removing dead rows, gets a warning after so many transactions or this time.
const OLD: (i32, Duration) = (10_000, Duration::from_secs(300));
const GRANT: &str = "Have an administrator run what `celeriac -A APP postgres migrate --sql` prints.";

pub struct Server {
    admin: Admin,
    facts: Facts,
    schema: String,
    quirks: Quirks,
}

impl Server {
    pub async fn open(url: &str, timeout: Duration) -> Result<Self, String> {
        let transport = url.parse::<PostgresTransport>().map_err(|error| error.reason)?;
        let admin = within(timeout, Admin::open(&transport)).await.map_err(reason)?;
        let facts = within(timeout, admin.facts()).await.map_err(reason)?;
        Ok(Server { admin, facts, schema: transport.schema().name().to_owned(), quirks: transport.quirks() })
    }

    pub fn describe(&self, about: &mut About<'_>) {
        let Facts { version, sslmode, has_tls, is_pooled, .. } = &self.facts;
        let connected = format!("connected to PostgreSQL {}", version.split(' ').next().unwrap_or_default());
        match has_tls {
            Some(false) => about.ok("connection", format!("{connected} without TLS")),
            Some(true) if sslmode == "verify-full" => {
                about.ok("connection", format!("{connected} by TLS; certificate and host name are verified"))
            }
            Some(true) => about
                .warning("connection", format!("{connected} by TLS, but sslmode={sslmode} accepts any host"))
                .advise("Put sslmode=verify-full into the URL."),
            None => {
                about.ok("connection", connected);
                about.not_checked("TLS", "the server does not see the connection to the pooler");
            }
        }
        if *is_pooled {
            about
                .ok("pooler", "no notification passes it, so workers poll, and idle ones start a task later");
        }
    }

    /// Returns whether the schema is ready for use.
    pub async fn examine(
        &self,
        worker: &Worker,
        queues: &[TaskQueue],
        process: &AppProcess,
        about: &mut About<'_>,
    ) -> bool {
        let is_ready = schema(&self.schema, within(process.timeout, self.admin.schema()).await, about);
        for queue in queues.iter().filter(|_| is_ready) {
            let lengths = within(process.timeout, self.admin.lengths(queue.name())).await;
            let is_lost = matches!(lengths, Err(Error::Lost(_)));
            length(queue, lengths, about);
            if is_lost {
                return false;
            }
        }
        priorities(worker, queues, self.quirks, about);
        match within(process.timeout, self.admin.connection_limit()).await {
            Ok(limit) => connections(&limit, worker, self.facts.is_pooled, about),
            Err(error) => about.not_checked("connections", reason(error)),
        }
        self.examine_upkeep(process.timeout, about).await;
        is_ready
    }

    async fn examine_upkeep(&self, timeout: Duration, about: &mut About<'_>) {
        match within(timeout, self.admin.oldest_holder()).await {
            Ok(holder) => dead_rows(holder, about),
            Err(error) => about.not_checked("vacuum", reason(error)),
        }
        settings(&self.facts, about);
    }
}

/// Checks what needs no app: the connection, the schema, the permissions and the server's settings.
pub async fn examine_alone(url: &str, timeout: Duration, about: &mut About<'_>) {
    match Server::open(url, timeout).await {
        Ok(server) => {
            server.describe(about);
            schema(&server.schema, within(timeout, server.admin.schema()).await, about);
            server.examine_upkeep(timeout, about).await;
        }
        Err(reason) => _ = about.error("connection", reason),
    }
}

/// Checks that tasks can send. They connect through kombu and Python's driver, which may fail although Rust connects.
pub async fn examine_sending(process: &AppProcess, about: &mut About<'_>) {
    match process.ask::<Option<()>>("postgres_login", Map::new()).await {
        Ok(_) => about.ok(uses::SENDING, "Python connects too"),
        Err(reason) => about
            .error(uses::SENDING, reason)
            .advise("Retries, workflows and the app's own calls connect through the app's driver."),
    }
    match process.ask::<Option<bool>>("shares_database", Map::new()).await {
        Ok(None) => {} // the app does not require sending in transactions
        Ok(Some(true)) => about.ok("transactions", "Django's database is the broker's"),
        Ok(Some(false)) => about
            .error("transactions", "Django's database default is not the broker's, so delay_on_commit fails")
            .advise("Give both the same database, or turn celeriac_send_in_transaction off."),
        Err(reason) => about.not_checked("transactions", reason),
    }
}

fn schema(name: &str, state: Result<SchemaState, Error>, about: &mut About<'_>) -> bool {
    match &state {
        Ok(state @ SchemaState::Ready(_)) => {
            about.ok("schema", state.describe(name));
            about.ok("rights", "the permissions suffice");
        }
        Ok(state @ SchemaState::Outdated(_)) => about.ok("schema", state.describe(name)),
        Ok(state @ SchemaState::Forbidden(_)) => about.error("rights", state.describe(name)).advise(GRANT),
        Err(error) => _ = about.error("schema", reason(error.clone())),
    }
    matches!(state, Ok(SchemaState::Ready(_)))
}

/// Reports a queue. `lengths` counts its due messages (`None` if the queue does not exist) and its countdowns.
fn length(queue: &TaskQueue, lengths: Result<(Option<i64>, i64), Error>, about: &mut About<'_>) {
    let subject = uses::subject(queue);
    let counted = |count: i64, noun| match count {
        0 => format!("no {noun}s"),
        _ if count >= MOST_COUNTED.into() => format!("at least {count} {noun}s"),
        _ => format!("{count} {}", plural(count.unsigned_abs(), noun)),
    };
    match lengths {
        Ok((None, _)) if queue.no_declare => about
            .error(&subject, "it does not exist")
            .advise("The worker does not create this queue. Create it, or leave it out with -X."),
        Ok((None, 0)) => about.ok(&subject, "not found; the worker creates missing queues"),
        Ok((Some(due), 0)) => about.ok(&subject, format!("{} waiting", counted(due, "message"))),
        Ok((due, later)) => {
            let (due, later) = (counted(due.unwrap_or(0), "message"), counted(later, "countdown"));
            about.ok(&subject, format!("{due} waiting, and {later}"));
        }
        Err(error) => _ = about.error(&subject, reason(error)),
    }
}

/// Says how priorities are ordered, even if no task has one: a single call may still have a priority.
fn priorities(worker: &Worker, queues: &[TaskQueue], quirks: Quirks, about: &mut About<'_>) {
    const NONE: &str = "they have no effect, because no queue has a max_priority";
    let is_asked_for = worker.report.tasks.values().any(|task| task.priority.is_some());
    match queues.iter().any(|queue| queue.queue.max_priority.is_some_and(|most| most > 0)) {
        _ if queues.is_empty() => {}
        _ if quirks.has_priority_steps => about.ok("priorities", "the lowest runs first, as on Redis"),
        true => about.ok("priorities", "the highest runs first, as on RabbitMQ"),
        false if is_asked_for => about.warning("priorities", NONE).advise("Set task_queue_max_priority."),
        false => about.ok("priorities", NONE),
    }
}

fn connections(limit: &ConnectionLimit, worker: &Worker, is_pooled: bool, about: &mut About<'_>) {
    let (ConnectionLimit { name, most, used, reserved }, pool) = (limit, &worker.report.worker);
    // Each process that runs tasks may open a connection to send. The threads of a process share one.
    let senders = match pool.pool.as_str() {
        "prefork" | "spawn" => pool.autoscale.map_or(pool.concurrency, |(highest, _)| highest),
        _ => pool.processes,
    };
    let own = OWN_CONNECTIONS + usize::from(worker.facts.has_beat);
    let message = format!(
        "{used} of {most} are in use ({name}); this worker needs {own}, up to {senders} more if its tasks \
         send, and those for results"
    );
    let free = usize::try_from(most - used - reserved).unwrap_or(0);
    if is_pooled {
        about.ok("connections", format!("{message}, but takes them from the pooler"));
    } else if free < own + senders {
        about
            .warning("connections", message)
            .advise(format!("Only {free} are free. Raise the limit, or use PgBouncer."));
    } else {
        about.ok("connections", message);
    }
}

/// Warns if the oldest snapshot is old. Its `holder` is a transaction, a replication slot or a standby.
fn dead_rows(holder: Option<Holder>, about: &mut About<'_>) {
    let is_old = |holder: &Holder| holder.transactions >= OLD.0 || holder.age >= Some(OLD.1);
    let Some(Holder { name, transactions, age }) = holder.filter(is_old) else {
        return about.ok("vacuum", "no old snapshot keeps dead rows");
    };
    let age = age.map(|age| format!(" and is {} s old", age.as_secs())).unwrap_or_default();
    about
        .warning("vacuum", format!("{name} keeps the dead rows of the last {transactions} transactions{age}"))
        .advise("Until it ends or catches up, the broker's tables grow, and workers slow down.");
}

fn settings(facts: &Facts, about: &mut About<'_>) {
    for name in &facts.switched_off {
        let (subject, effect) = match name.as_str() {
            "fsync" => ("durability", "a crash of the host can lose or corrupt the queues"),
            _ => ("vacuum", "the broker's tables grow until somebody runs VACUUM"),
        };
        about.warning(subject, format!("{name} is off, so {effect}")).advise(format!("Turn {name} on."));
    }
    // Each `limit` is a text that begins with the name of a setting of the server.
    for limit in &facts.time_limits {
        about.warning("time limit", format!("{limit}, so a slow send can fail or be stored twice")).advise(
            format!("Give the broker a role with {} = 0.", limit.split(' ').next().unwrap_or_default()),
        );
    }
    if facts.silent_standbys > 0 {
        let effect = "so a busy queue cancels queries there after max_standby_streaming_delay";
        about.ok("replicas", format!("a standby may lack hot_standby_feedback, {effect}"));
    }
    if facts.encoding != "UTF8" {
        about
            .warning(
                "encoding",
                format!("it is {}, so names and ids outside ASCII may be refused", facts.encoding),
            )
            .advise("Use a database with the encoding UTF8.");
    }
}
