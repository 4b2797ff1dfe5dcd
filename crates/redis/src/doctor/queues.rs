//! The doctor's check of queues, their bindings, and the keys that dead *owners* have left. An owner is a celeriac
//! connection that is registered in Redis and sends heartbeats.

use std::collections::BTreeSet;

use celeriac_broker::Error;
use redis::cmd;

use super::queries::{PAGE, Queries, number, numbers};
use super::report::{MAX_ENTRIES, QueueState, Repair, Report};

pub(super) async fn examine(queries: &Queries, report: &mut Report) -> Result<(), Error> {
    let mut names = QueueNames { found: BTreeSet::new(), is_full: false };
    let declared = add_declared(queries, &mut names).await?;
    add_with_messages(queries, report, &mut names).await?;
    examine_own_keys(queries, report, &mut names).await?;
    report.is_partial |= names.is_full;
    for name in names.found {
        match examine_queue(queries, report, name).await {
            // The queue of another user.
            Err(Error::AccessRefused { .. }) => report.is_partial = true,
            outcome => outcome?,
        }
    }
    examine_bindings(queries, report, &declared).await
}

struct QueueNames {
    found: BTreeSet<String>,
    is_full: bool,
}

impl QueueNames {
    fn add(&mut self, name: &str) {
        if self.found.len() < MAX_ENTRIES {
            self.found.insert(name.to_owned());
        } else if !self.found.contains(name) {
            self.is_full = true;
        }
    }
}

/// Adds the queues that celeriac has declared, and returns them.
async fn add_declared(queries: &Queries, names: &mut QueueNames) -> Result<BTreeSet<String>, Error> {
    let mut scan = queries.scan(cmd("HSCAN").arg(queries.keys().own("queues")), PAGE);
    while let Some(page) = scan.next_page().await? {
        // `HSCAN` returns fields and values in turn, and the fields are the names.
        page.iter().step_by(2).for_each(|name| names.add(name));
    }
    Ok(names.found.clone())
}

/// Adds the queues that have messages. Also reports handover lists, which hold a message only for the moment between
/// its queue and a worker's lease.
async fn add_with_messages(
    queries: &Queries,
    report: &mut Report,
    names: &mut QueueNames,
) -> Result<(), Error> {
    let keys = queries.keys();
    let mut scan = queries.scan_keys(&format!("{}*", keys.glob("")));
    while let Some(page) = scan.next_page().await? {
        for key in queries.of_type("list", page).await? {
            if let Some(queue) = key.strip_prefix(&keys.handover("")) {
                let text = format!("{queue} has messages that were on their way to a worker when it died");
                report.add(text, Some(Repair::EmptyHandover(queue.to_owned())));
                continue;
            }
            let name = key.strip_prefix(&keys.options.global_keyprefix).unwrap_or(&key);
            // A list's key may end with the separator and a priority.
            let queue = name.rsplit_once(&keys.options.sep).map_or(name, |(queue, _)| queue);
            names.add(queue);
        }
    }
    Ok(())
}

/// Adds the queues that have consumers, and reports leftovers. In `doctor.lua`, the check "owned" finds the queues of
/// an unregistered owner, and "bound" finds the bindings of a deleted queue.
async fn examine_own_keys(
    queries: &Queries,
    report: &mut Report,
    names: &mut QueueNames,
) -> Result<(), Error> {
    let keys = queries.keys();
    let mut scan = queries.scan_keys(&format!("{}*", keys.glob(keys.namespace.key_prefix)));
    let [owner, consumers, bound] = ["owner.", "consumers.", "bound."].map(|name| keys.own(name));
    while let Some(page) = scan.next_page().await? {
        for key in page {
            if let Some(queue) = key.strip_prefix(&consumers) {
                names.add(queue);
            } else if let Some(owner) = key.strip_prefix(&owner)
                && number(&queries.ask("owned", /* repair */ false, &[owner]).await?) > 0
            {
                let text = format!("{owner} is not registered, but its temporary queues remain");
                report.add(text, Some(Repair::RemoveOwner(owner.to_owned())));
            } else if let Some(queue) = key.strip_prefix(&bound)
                && number(&queries.ask("bound", /* repair */ false, &[queue]).await?) > 0
            {
                let text = format!("{queue} has bindings made by celeriac, but the queue does not exist");
                // A Python worker may use the queue while it is empty, so the repair needs all clients to be gone.
                let repair = report.alone.then(|| Repair::DeleteBindingsOfQueue(queue.to_owned()));
                report.add(text, repair);
            }
        }
    }
    Ok(())
}

async fn examine_queue(queries: &Queries, report: &mut Report, name: String) -> Result<(), Error> {
    let answer = numbers(queries.ask("queue", /* repair */ false, &[name.as_str()]).await?);
    // An orphan is a temporary queue whose owner is gone. Next come the numbers of living and of dead consumers, and
    // the length of each priority's list, or -1 for a key that is not a list.
    let [orphan, consumers, dead, lengths @ ..] = &answer[..] else { return Ok(()) };
    let steps = &queries.keys().options.priority_steps;
    let lengths: Vec<_> =
        steps.iter().zip(lengths).map(|(step, length)| (*step, u64::try_from(*length).ok())).collect();
    if lengths.iter().any(|(_, length)| length.is_none()) {
        report.add(format!("{name}: a key of this queue is not a list; rename or delete that key"), None);
    }
    if *orphan == 1 {
        let text = format!("{name} belongs to a worker or client that is gone");
        report.add(text, Some(Repair::CleanQueue(name.clone())));
    } else if *dead > 0 {
        let text = format!("{name} has {dead} dead consumers");
        report.add(text, Some(Repair::CleanQueue(name.clone())));
    }
    report.queues.push(QueueState { name, lengths, consumers: u64::try_from(*consumers).unwrap_or(0) });
    Ok(())
}

async fn examine_bindings(
    queries: &Queries,
    report: &mut Report,
    declared: &BTreeSet<String>,
) -> Result<(), Error> {
    let keys = queries.keys();
    let mut scan = queries.scan_keys(&format!("{}*", keys.glob("_kombu.binding.")));
    while let Some(page) = scan.next_page().await? {
        for key in queries.of_type("set", page).await? {
            if let Some(exchange) = keys.exchange_of(&key) {
                examine_table(queries, report, declared, &key, exchange.to_owned()).await?;
            }
        }
    }
    Ok(())
}

/// Counts the bindings of one exchange. Nothing shows whether the Python process behind a transient queue is alive, so
/// such bindings are reported as garbage only while nobody else is connected.
async fn examine_table(
    queries: &Queries,
    report: &mut Report,
    declared: &BTreeSet<String>,
    key: &str,
    exchange: String,
) -> Result<(), Error> {
    let (mut count, mut transient) = (0, Vec::new());
    let mut scan = queries.scan(cmd("SSCAN").arg(key), PAGE);
    while let Some(page) = scan.next_page().await? {
        for member in page {
            count += 1;
            // kombu joins the routing key, the pattern and the queue of a binding by the separator.
            let queue = member.rsplit(&queries.keys().options.sep).next().unwrap_or_default();
            if is_transient(queue) && !declared.contains(queue) {
                transient.push(member);
            }
        }
        report.is_partial |= transient.len() > MAX_ENTRIES;
        transient.truncate(MAX_ENTRIES);
    }
    report.bindings.push((exchange.clone(), count, transient.len() as u64));
    if report.alone && !transient.is_empty() {
        let count = transient.len();
        let text = format!(
            "exchange {exchange}: {count} bindings belong to Python workers and clients, none of which is \
             connected"
        );
        report.add(text, Some(Repair::DeleteBindings { exchange, members: transient }));
    }
    Ok(())
}

/// Whether a queue is one that Celery's workers and clients declare for themselves.
fn is_transient(queue: &str) -> bool {
    queue.ends_with(".pidbox") || queue.starts_with("celeryev.")
}
