//! Checks the rights of the broker's user. Each [`Use`], an activity such as consuming a queue, gets a finding.

use celeriac_broker::{BrokerUrl, Connection, Error, ExchangeKind};
use celeriac_protocol::{Map, Value};
use celeriac_worker::TaskQueue;
use serde::Deserialize;

use super::eviction;
use super::findings::About;
use super::limits;
use super::process::AppProcess;
use super::rabbitmq::Probe;
use super::uses::{RANDOM, Use};

/// What `python/celeriac/check/redis_rights.py` has found missing.
#[derive(Deserialize)]
struct Denied {
    user: String,
    /// The server's `maxmemory-policy`.
    eviction: Option<String>,
    /// The missing ACL rules that every worker needs, such as `+eval`.
    basics: Vec<String>,
    has_tracking: bool,
    may_block: bool,
    /// The missing permissions of each use, in the order in which the uses were sent.
    uses: Vec<Vec<String>>,
}

pub async fn on_rabbitmq(
    connection: &dyn Connection,
    uses: &[Use],
    process: &AppProcess,
    about: &mut About<'_>,
) {
    let probed = async {
        let mut probe = Probe::new(connection, process.timeout, uses).await?;
        for usage in uses {
            let (missing, is_complete) = probe.missing(usage).await?;
            if let Some(reason) = probe.conflict(usage).await? {
                let advice = "Give it the same type and arguments in the app as it has on the broker.";
                about.add(usage.severity, &usage.subject, reason).advise(advice);
            }
            if missing.is_empty() && !is_complete {
                about.not_checked(&usage.subject, "only consuming would show whether this user may read");
            } else {
                report(usage, &missing, about);
            }
        }
        Ok::<_, Error>(())
    };
    if let Err(error) = probed.await {
        about.error("rights", error);
        return;
    }
    limits::on_rabbitmq(connection, uses, process.timeout, about).await;
}

/// Has Python test the user's ACL: it knows kombu's names of keys and channels, and tests the result store likewise.
/// `role` is `read`, `write` or `control`.
pub async fn on_redis(
    role: &str,
    url: &str,
    uses: &[Use],
    queues: &[TaskQueue],
    process: &AppProcess,
    about: &mut About<'_>,
) {
    let first = url.split(';').next().and_then(|url| BrokerUrl::parse(url).ok());
    let arguments = Map::from_iter([
        ("role", Value::from(role)),
        ("url", url.into()),
        ("host", first.as_ref().map_or(Value::Null, |url| url.host.as_str().into())),
        ("port", first.and_then(|url| url.port).map_or(Value::Null, |port| Value::Int(port.into()))),
        ("uses", Value::List(uses.iter().map(for_redis).collect())),
    ]);
    let denied: Denied = match process.ask("redis_rights", arguments).await {
        Ok(denied) => denied,
        Err(reason) => return about.not_checked("rights", reason),
    };
    eviction::report(denied.eviction.as_deref(), url, queues, about);
    if !denied.basics.is_empty() {
        let advice =
            format!("Grant them on the server: ACL SETUSER {} {}", denied.user, denied.basics.join(" "));
        about
            .error("rights", format!("the user lacks these permissions: {}", denied.basics.join(", ")))
            .advise(advice);
    }
    if !denied.has_tracking {
        about
            .warning("rights", "CLIENT TRACKING is refused, so the worker needs more connections, or polls")
            .advise("Allow +client|tracking.");
    }
    if !denied.may_block && denied.basics.is_empty() {
        about
            .warning("rights", "BRPOPLPUSH is refused, so idle workers of Celery get tasks before this one")
            .advise("Allow +brpoplpush.");
    }
    for (usage, missing) in uses.iter().zip(&denied.uses) {
        // While basic rules are missing, no use is reported as having enough permissions.
        if denied.basics.is_empty() || !missing.is_empty() {
            report(usage, missing, about);
        }
    }
}

/// The steps that Python tries for a use, each as an action, a name and a routing key.
///
/// On Redis, a fanout exchange is a pub/sub channel (`subscribe`, `publish`). Any other exchange is a set of bindings
/// (`table`), and each of its queues is a list for each priority (`lists`). The name "" is the default exchange.
fn for_redis(usage: &Use) -> Value {
    let exchanges = &usage.declares.exchanges;
    let is_fanout =
        |name: &str| exchanges.iter().any(|known| known.name == name && known.kind == ExchangeKind::Fanout);
    let step = |action: &str, name: &str, key: &str| Value::List([action, name, key].map(Value::from).into());
    let mut steps = Vec::new();
    for binding in &usage.declares.bindings {
        match (is_fanout(&binding.exchange), usage.consumes.contains(&binding.queue)) {
            (true, true) => steps.push(step("subscribe", &binding.exchange, &binding.routing_key)),
            (true, false) => {}
            (false, _) => steps.push(step("table", &binding.exchange, "")),
        }
    }
    let has_lists = |queue: &&String| {
        !usage.declares.bindings.iter().any(|to| to.queue == **queue && is_fanout(&to.exchange))
    };
    steps.extend(usage.consumes.iter().filter(has_lists).map(|queue| step("lists", queue, "")));
    steps.extend(usage.sends.iter().map(|to| match to.exchange.as_str() {
        "" => step("lists", &to.routing_key, ""),
        exchange if is_fanout(exchange) => step("publish", exchange, &to.routing_key),
        exchange => step("table", exchange, ""),
    }));
    Value::List(steps)
}

fn report(usage: &Use, missing: &[String], about: &mut About<'_>) {
    if missing.is_empty() {
        about.ok(&usage.subject, "the permissions suffice");
        return;
    }
    let message = format!("the user lacks these permissions: {}", missing.join(", ").replace(RANDOM, "UUID"));
    about.add(usage.severity, &usage.subject, message).advise(usage.advice);
}

#[cfg(test)]
mod tests {
    use std::fs;

    /// The scripts only try these, and do without them. The check must not ask a user for them.
    const OPTIONAL: [&str; 3] = ["redis.pcall('PERSIST'", "redis.pcall('SCARD'", "redis.pcall('SISMEMBER'"];

    /// `redis_rights.py` has the commands of the transport a second time, and `kept_revokes.py` its namespaces.
    #[test]
    fn python_knows_what_the_redis_transport_uses() {
        let root = celeriac_testkit::workspace_root();
        let read = |file| fs::read_to_string(root.join("python/celeriac").join(file)).unwrap();
        let python = read("check/redis_rights.py") + &read("kept_revokes.py");
        let source = root.join("crates/redis/src");
        let scripts = fs::read_dir(source.join("lua")).unwrap().map(|entry| entry.unwrap().path());
        let scripts = scripts.filter(|path| !path.ends_with("doctor.lua")).map(|path| (path, "call('", '\''));
        for (path, start, end) in scripts.chain([(source.join("namespace.rs"), "key_prefix: \"", '"')]) {
            let text = fs::read_to_string(&path).unwrap();
            let needed = OPTIONAL.iter().fold(text, |text, optional| text.replace(optional, ""));
            for rest in needed.split(start).skip(1) {
                let name = rest.split(end).next().unwrap();
                assert!(python.contains(&format!("\"{name}\"")), "{name} of {}", path.display());
            }
        }
    }
}
