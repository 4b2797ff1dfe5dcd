//! Takes waiting tasks out of the limit store, in the order of each key.
//!
//! A [`Removal`] takes the tasks (*entries*) under a lease, as a worker does, and deletes them after the broker has
//! confirmed their copies. If it is killed, they return to the store, and the last ones may be in their queues too.
//! Each request to the store is an *exchange*, which also renews the lease.

use std::collections::BTreeMap;
use std::time::Duration;

use celeriac_broker::{Address, Envelope, Published};
use celeriac_limits::{
    Backlog, Entry, Exchange, Hold, HoldState, LEASE, Listing, MAX_STEP, Query, Store, Taken,
};
use clap::Args;
use tokio::time::{Instant, sleep, timeout};

use crate::app::Client;
use crate::error::Error;
use crate::text::counted;

/// How many tasks it holds at a time.
const PAGE: u32 = 100;
/// How long it sends before it renews its lease, and how long the broker may take for one task.
const RENEW_INTERVAL: Duration = Duration::from_secs(2);
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(7);

#[derive(Debug, Default, Args)]
pub(crate) struct Filter {
    /// Only the tasks that wait under this key.
    #[arg(long)]
    pub key: Option<String>,
    /// Only the calls of this task, even if the app does not have it.
    #[arg(long)]
    pub name: Option<String>,
    /// Only the tasks of this queue. Repeat it for several.
    #[arg(long)]
    pub queue: Vec<String>,
    /// Also the tasks that came from other brokers.
    #[arg(long)]
    pub all_brokers: bool,
}

/// What becomes of a removed task: it returns to its queue, is revoked, or is deleted.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Fate {
    Return {
        /// Whether to go on while workers use the store, although they will move the tasks there again.
        is_forced: bool,
    },
    /// The task returns to its queue as expired, so that any worker stores it as revoked and ends its chord.
    Cancel,
    Delete,
}

impl Fate {
    pub(crate) fn verb(self) -> &'static str {
        match self {
            Fate::Return { .. } => "Returned",
            Fate::Cancel => "Cancelled",
            Fate::Delete => "Deleted",
        }
    }
}

pub(crate) struct Removal<'a> {
    client: &'a Client,
    store: &'a Store,
    /// The client of the store that holds the tasks. It has no name, which marks an operator.
    holder: celeriac_limits::Client,
    filter: &'a Filter,
    fate: Fate,
    /// The tasks whose deletion the store has not confirmed. The last exchange repeats it.
    unconfirmed: Vec<Hold>,
    pub removed: u64,
    /// The tasks that stay because they may be another app's, with their counts.
    pub foreign: BTreeMap<String, u64>,
    pub of_other_brokers: u64,
}

impl<'a> Removal<'a> {
    pub(crate) fn new(client: &'a Client, store: &'a Store, filter: &'a Filter, fate: Fate) -> Self {
        Removal {
            client,
            store,
            holder: store.client(""),
            filter,
            fate,
            unconfirmed: Vec::new(),
            removed: 0,
            foreign: BTreeMap::new(),
            of_other_brokers: 0,
        }
    }

    pub(crate) async fn run(&mut self, is_stopping: impl Fn() -> bool) -> Result<(), Error> {
        if self.store.list(Query::default()).await?.lane_count == 0 {
            return Ok(());
        }
        let done = self.remove_all(is_stopping).await;
        let holds = std::mem::take(&mut self.unconfirmed);
        // The last exchange (`leaves`) lists all holds (`is_complete`), so the store takes back the other entries.
        let left = self
            .holder
            .exchange(Exchange { holds, is_complete: true, leaves: true, ..Exchange::default() })
            .await;
        done.and(left.map(drop).map_err(Error::from))
    }

    pub(crate) fn report(&self) -> Vec<String> {
        let mut lines = vec![format!("{} {}.", self.fate.verb(), counted(self.removed, "task"))];
        for (name, count) in &self.foreign {
            let calls = counted(*count, "call");
            lines.push(format!(
                "Left {calls} of {name}, which this app does not have. Add --name {name} to include them."
            ));
        }
        if self.of_other_brokers > 0 {
            let tasks = counted(self.of_other_brokers, "task");
            lines.push(format!("Left {tasks} of other brokers. Add --all-brokers to include them."));
        }
        lines
    }

    /// Pages through each lane, and removes what the filter chooses. `own_limited` lists only this broker's backlogs.
    async fn remove_all(&mut self, is_stopping: impl Fn() -> bool) -> Result<(), Error> {
        if self.fate == (Fate::Return { is_forced: false }) {
            self.wait_for_workers().await?;
        }
        let begun = Instant::now();
        let query = match &self.filter.key {
            Some(key) => Query { named: self.client.lanes_of(key).await?, ..Query::default() },
            None => Query { lanes: u32::MAX, ..Query::default() },
        };
        // `locks` are unique keys, each with the entry that holds it. An entry without a `worker` still waits.
        let Listing { lanes, locks, backlogs, .. } = self.client.own_limited(query).await?;
        // A task that has a chosen unique key may itself wait in the lane of another limit.
        let holders = locks.into_iter().filter_map(|lock| lock.entry).filter(|entry| entry.worker.is_none());
        let chosen = holders.filter(|entry| self.chooses(entry, &backlogs)).map(|entry| entry.id).collect();
        self.remove(chosen).await?;
        for lane in lanes {
            // `budget` is a generous bound on the entries to read. Without it, steady arrivals might never let it end.
            let (mut budget, mut offset) = (3 * lane.waiting + 10 * u64::from(PAGE), 0);
            while budget > 0 {
                if is_stopping() {
                    return Err(Error::Refused("interrupted".to_owned()));
                }
                let query =
                    Query { named: vec![lane.name.clone()], entries: PAGE, offset, ..Query::default() };
                let elapsed = begun.elapsed().as_secs_f64();
                let Listing { mut lanes, backlogs, .. } = self.client.own_limited(query).await?;
                let page = lanes.pop().map(|lane| lane.next).unwrap_or_default();
                // `seconds` is an entry's wait. Tasks that have arrived since `begun` stay, anywhere in the lane.
                let old: Vec<_> = page.iter().filter(|entry| entry.seconds >= elapsed).collect();
                let chosen: Vec<_> = old
                    .iter()
                    .filter(|entry| self.chooses(entry, &backlogs))
                    .map(|entry| entry.id.clone())
                    .collect();
                // The offset skips the old tasks that stay. A new task may start before the next page is read, and an
                // offset that counted it would then skip an old one. So new tasks count only if the page has no others.
                let read = if old.is_empty() { page.len() } else { old.len() };
                offset += (read - chosen.len()) as u64;
                budget = if page.len() < PAGE as usize { 0 } else { budget.saturating_sub(read as u64) };
                self.remove(chosen).await?;
            }
        }
        Ok(())
    }

    /// Waits until the store has no other client, and fails if one still renews its lease. The tasks of a killed client
    /// wait again when its lease ends. Leases age only at exchanges, by at most `MAX_STEP` each, so this loop makes
    /// empty exchanges and measures the time in the same way.
    async fn wait_for_workers(&mut self) -> Result<(), Error> {
        let (mut aged, mut last) = (0.0, Instant::now());
        loop {
            aged += std::mem::replace(&mut last, Instant::now()).elapsed().as_secs_f64().min(MAX_STEP);
            self.holder.exchange(Exchange::default()).await?;
            let Listing { workers, client_count, .. } = self.store.list(Query::default()).await?;
            if client_count <= 1 {
                return Ok(());
            }
            if aged > LEASE + 1.0 {
                if workers.is_empty() {
                    return Err(Error::Refused("another command is removing tasks".to_owned()));
                }
                let reason = "would move the tasks to the store again; stop them first, or add --force";
                return Err(Error::Refused(format!("the workers {workers:?} {reason}")));
            }
            sleep(Duration::from_millis(500)).await;
        }
    }

    /// Whether to remove an entry. It counts those that match but belong to another broker or app. `own` has the pairs
    /// of queue and task name that came from this broker.
    fn chooses(&mut self, Entry { source, .. }: &Entry, own: &[Backlog]) -> bool {
        let Filter { name, queue, .. } = self.filter;
        if name.as_ref().is_some_and(|name| *name != source.task)
            || (!queue.is_empty() && !queue.contains(&source.queue))
        {
            return false;
        }
        if !self.filter.all_brokers && own.iter().all(|backlog| backlog.source != *source) {
            self.of_other_brokers += 1;
            return false;
        }
        let is_foreign = name.is_none() && self.client.app.has_task(&source.task) == Some(false);
        if is_foreign {
            *self.foreign.entry(source.task.clone()).or_default() += 1;
        }
        !is_foreign
    }

    /// Takes these entries despite their limits, sends those not to be deleted, and confirms their removal in batches.
    async fn remove(&mut self, seizes: Vec<String>) -> Result<(), Error> {
        let mut taken =
            self.holder.exchange(Exchange { seizes, ..Exchange::default() }).await?.taken.into_iter();
        let mut outcome = Ok(());
        while taken.len() > 0 && outcome.is_ok() {
            let (begun, mut holds) = (Instant::now(), Vec::new());
            while begun.elapsed() < RENEW_INTERVAL
                && outcome.is_ok()
                && let Some(one) = taken.next()
            {
                if self.fate != Fate::Delete {
                    outcome = self.send(&one).await;
                }
                holds.extend(outcome.is_ok().then_some(Hold { state: HoldState::Removed, ..one.hold }));
            }
            self.removed += holds.len() as u64;
            self.unconfirmed.clone_from(&holds);
            self.holder.exchange(Exchange { holds, ..Exchange::default() }).await?;
            self.unconfirmed.clear();
        }
        outcome
    }

    async fn send(&self, taken: &Taken) -> Result<(), Error> {
        let (queue, publisher) = (&taken.source.queue, self.client.producer().publisher());
        let mut envelope =
            Envelope::decode(taken.message.clone()).map_err(|error| Error::Refused(error.to_string()))?;
        if self.fate == Fate::Cancel {
            envelope.message.headers.insert("expires", "2000-01-01T00:00:00+00:00");
            envelope.message.headers.insert(celeriac_limits::CANCELLED, true);
        }
        match timeout(
            CONFIRM_TIMEOUT,
            publisher.publish(&Address::queue(queue).mandatory(), envelope.message),
        )
        .await
        {
            Ok(Ok(Published::Accepted)) => Ok(()),
            Ok(Ok(_)) => Err(Error::Refused(format!("the broker has no queue {queue:?}"))),
            Ok(Err(error)) => Err(error.into()),
            Err(_) => {
                Err(Error::Refused(format!("the broker has not confirmed a task in {CONFIRM_TIMEOUT:?}")))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Once;

    use celeriac_limits::{Keys, Offer, Rule, Source, Want};
    use celeriac_testkit::TempDir;

    use super::*;

    /// Stores tasks as a worker in another process does. Their ids begin with `name`.
    fn store_tasks(url: &str, name: &str, count: u32, rank: u8) {
        let source = Source { queue: "celery".to_owned(), task: "sync".to_owned(), tag: None };
        let offer = |id: String| Offer {
            delivery: id.clone(),
            id: id.clone(),
            is_redelivered: false,
            task_id: id.clone(),
            source: source.clone(),
            keys: Keys { lane: "concurrency:crm".to_owned(), ..Keys::default() },
            rank,
            expires_in: None,
            age: 0.0,
            parent: None,
            due: None,
            overrides: None,
            follows: None,
            row: None,
            message: id.into(),
        };
        let offers = (0..count).map(|number| offer(format!("{name}{number}"))).collect();
        let wants = vec![Want { source, rule: Rule { concurrency: 1, interval: 0 }, count: 0 }];
        let request = Exchange { wants, offers, ..Exchange::default() };
        let mut worker = Store::new(url).unwrap().client("worker");
        let runtime = || tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        std::thread::spawn(move || runtime().block_on(worker.exchange(request))).join().unwrap().unwrap();
    }

    #[tokio::test]
    async fn tasks_are_removed_although_new_ones_pass_them() {
        for (old, urgent) in [(1, 1), (PAGE + 50, PAGE + 20)] {
            let folder = TempDir::new();
            let url = format!("sqlite:///{}", folder.path().join("limits.db").display());
            let app =
                celeriac::App::builder("test").broker("memory://removal").limits_url(&url).build().unwrap();
            let (store, client) = (app.limit_store().unwrap(), Client::from(app));
            store_tasks(&url, "old", old, 1);

            let (filter, arrival) = (Filter { all_brokers: true, ..Filter::default() }, Once::new());
            let before_each_page = || {
                arrival.call_once(|| store_tasks(&url, "urgent", urgent, 0));
                false
            };
            Removal::new(&client, &store, &filter, Fate::Delete).run(before_each_page).await.unwrap();

            assert!(arrival.is_completed());
            let left =
                store.list(Query { lanes: 1, entries: old + urgent, ..Query::default() }).await.unwrap();
            let mut ids = left.lanes.iter().flat_map(|lane| &lane.next).map(|entry| &entry.id);
            assert_eq!(ids.find(|id| id.starts_with("old")), None);
        }
    }
}
