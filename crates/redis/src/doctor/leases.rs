//! The doctor's check of leases and their *owners*: the celeriac connections that hold them and send heartbeats.
//!
//! A lease is an entry in kombu's hash `unacked`, whose key, the *tag*, begins with the owner's name. Its time is in
//! the *index*, the sorted set `unacked_index`. To *reap* an owner is to requeue its messages and unregister it.

use std::collections::BTreeMap;
use std::time::Duration;

use celeriac_broker::Error;
use redis::cmd;

use super::queries::{PAGE, Queries, texts};
use super::report::{Holder, Life, MAX_ENTRIES, Repair, Report};
use crate::namespace::owner_of;
use crate::owner_name::allowed_silence;

/// The seconds of silence after which an owner is dead, as in `common.lua`. A worker's name may state a longer time.
const DEAD_AFTER: f64 = 9.0;

pub(super) async fn examine(queries: &Queries, report: &mut Report) -> Result<(), Error> {
    let keys = queries.keys();
    let time = texts(queries.query(&["TIME"]).await?);
    let now: f64 = time.first().and_then(|seconds| seconds.parse().ok()).unwrap_or(0.0);
    // Owners register before they take leases. So they are asked for last: otherwise the leases of a new one would
    // seem to have no owner.
    let mut held = count_leases(queries, report, now).await?;
    let owners = queries.owners().await?;
    let owners: BTreeMap<&str, &str> =
        owners.as_chunks().0.iter().map(|[owner, record]| (owner.as_str(), record.as_str())).collect();
    let silence = |last_seen: &str| now - last_seen.parse::<f64>().unwrap_or(0.0) / 1000.0;
    for (owner, last_seen) in &owners {
        let seconds = silence(last_seen);
        let is_dead = seconds > DEAD_AFTER.max(allowed_silence(owner).as_secs_f64());
        let (count, oldest) = held.remove(&Some((*owner).to_owned())).unwrap_or_default();
        if is_dead {
            let text = format!(
                "{owner} has been dead for {seconds:.0} s and holds {count} messages; any running worker \
                 will requeue them"
            );
            report.add(
                text,
                Some(Repair::ReapOwner { owner: (*owner).to_owned(), last_seen: (*last_seen).to_owned() }),
            );
        }
        let life = if is_dead { Life::Dead } else { Life::Alive };
        report.holders.push(Holder { owner: Some((*owner).to_owned()), life, held: count, oldest });
    }
    // The remaining leases belong to Python workers, or to owners that are not registered here.
    for (owner, (count, oldest)) in held {
        // Under another ACL, an owner may register with another key prefix (namespace), whose heartbeats are not read.
        let is_own = owner.as_ref().is_some_and(|owner| owner.starts_with(keys.namespace.owner_prefix));
        let life = if is_own { Life::Dead } else { Life::Unknown };
        let visibility = keys.options.visibility_timeout;
        match &owner {
            Some(owner) if is_own => {
                let text = format!("{owner} is not registered, but holds {count} messages");
                report.add(text, Some(Repair::RequeueLeases(owner.clone())));
            }
            None if oldest > visibility => {
                let text = format!(
                    "Python workers have held messages for longer than the visibility timeout of {} s; \
                     any running worker will requeue them",
                    visibility.as_secs_f64()
                );
                report.add(text, None);
            }
            _ => {}
        }
        report.holders.push(Holder { owner, life, held: count, oldest });
    }
    examine_unindexed(queries, report).await
}

/// By owner, how many messages it holds, and the age of the oldest lease. `None` stands for Python.
type Held = BTreeMap<Option<String>, (u64, Duration)>;

async fn count_leases(queries: &Queries, report: &mut Report, now: f64) -> Result<Held, Error> {
    let mut scan = queries.scan(cmd("ZSCAN").arg(queries.keys().unacked_index()), PAGE);
    let mut held = Held::new();
    while let Some(page) = scan.next_page().await? {
        for [tag, score] in page.as_chunks().0 {
            let owner = owner_of(tag).map(str::to_owned);
            if held.len() >= MAX_ENTRIES && !held.contains_key(&owner) {
                report.is_partial = true;
                continue;
            }
            let (count, oldest) = held.entry(owner).or_default();
            *count += 1;
            let age = now - score.parse::<f64>().unwrap_or(now);
            *oldest = (*oldest).max(Duration::try_from_secs_f64(age).unwrap_or_default());
        }
    }
    Ok(held)
}

/// Finds leases that are missing in the index: neither kombu nor celeriac ever requeues them.
async fn examine_unindexed(queries: &Queries, report: &mut Report) -> Result<(), Error> {
    // The answer includes the messages, so a page is small.
    let mut scan = queries.scan(cmd("HSCAN").arg(queries.keys().unacked()), 20);
    let mut found = Vec::new();
    while let Some(page) = scan.next_page().await? {
        let tags: Vec<_> = page.into_iter().step_by(2).collect();
        // The script returns those of the tags that have no time in the index.
        found.extend(texts(queries.ask("timeless", /* repair */ false, &tags).await?));
        report.is_partial |= found.len() > MAX_ENTRIES;
        found.truncate(MAX_ENTRIES);
    }
    if !found.is_empty() {
        let text = format!(
            "{} messages are leased without a timestamp, so they would never be requeued",
            found.len()
        );
        report.add(text, Some(Repair::IndexLeases(found)));
    }
    Ok(())
}
