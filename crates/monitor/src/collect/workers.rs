//! Asks workers for what their heartbeats lack: once when they join, and a few at a time while pages are viewed.
//!
//! | loop | asks |
//! |---|---|
//! | [`follow`] | new and outdated workers for their queues and statistics, one for the leader, and all for a ping |
//! | [`follow_joins`] | new workers of a large cluster, without the rate limit, if a pause or `--enable-events` needs them |
//! | [`follow_opened`] | workers whose own pages are open, for their registered tasks and settings |

use std::sync::Arc;
use std::time::Duration;

use celeriac_protocol::{Map, Value};
use celeriac_worker::wall::now;

use crate::actions::queues::follow_pauses;
use crate::actions::scope::Scope;
use crate::cluster::Worker;
use crate::error::Error;
use crate::monitor::Monitor;

/// The most workers that a question names. If more are due, it goes to all.
const AT_ONCE: usize = 100;
/// Seconds after which an answer is old: that of a worker on a page, and that of any other.
const SHOWN_AGE: f64 = 10.0;
const AGE: f64 = 60.0;
/// Seconds after which a worker is asked again that has not answered, or shows its life in no other way.
const RETRY: f64 = 15.0;
/// How often a worker is asked that has never answered.
const TRIES: u32 = 4;
/// Seconds between two questions for the leader of a large cluster.
const LEADER_AGE: f64 = 300.0;

pub(super) async fn follow(monitor: Arc<Monitor>) {
    let (mut last_ping, mut asked_for_leader) = (None, 0.0);
    loop {
        tokio::time::sleep(Duration::from_secs(1)).await;
        if monitor.live().outage().is_some() {
            continue;
        }
        // A large cluster is pinged only once for workers without heartbeats. Its old answers are renewed only for the
        // workers that a page shows.
        // `is_viewed`: a page was requested lately. `has_audience`: a page or the metrics (a *scrape*) were.
        let (is_viewed, is_small) = (monitor.is_watched(), !monitor.live().cluster.is_large());
        let has_audience = is_viewed || monitor.is_scraped();
        let leader_age = if is_small { SHOWN_AGE / 2.0 } else { LEADER_AGE };
        let round = async {
            refresh(&monitor, /* asks_all */ is_viewed && is_small).await?;
            if is_viewed && now() - asked_for_leader > leader_age {
                asked_for_leader = now();
                ask_for_leader(&monitor).await?;
            }
            if last_ping.is_none_or(|last| has_audience && is_small && now() - last > AGE) {
                last_ping = Some(now());
                monitor.inspect(&[], "ping").await?; // no names means all workers
            }
            Ok::<_, Error>(())
        };
        if let Err(error) = round.await {
            tracing::warn!("Cannot query the workers: {error}");
            tokio::time::sleep(Duration::from_secs_f64(RETRY)).await;
        }
    }
}

pub(super) async fn follow_joins(monitor: Arc<Monitor>) {
    loop {
        tokio::time::sleep(Duration::from_secs(1)).await;
        if are_joins_urgent(&monitor) {
            let due = choose(&monitor, |_, worker| worker.asked.is_none());
            if let Err(error) = describe(&monitor, due).await {
                tracing::warn!("Cannot query the new workers: {error}");
            }
        }
    }
}

/// A new worker must learn of a pause or of `--enable-events` at once. Only a large cluster has a rate limit to bypass.
fn are_joins_urgent(monitor: &Monitor) -> bool {
    let live = monitor.live();
    live.cluster.is_large() && (monitor.options.enable_events || !live.paused.is_empty())
}

/// Asks the workers that are new, or whose answers are missing or old. `asks_all` includes those that no page shows.
async fn refresh(monitor: &Monitor, asks_all: bool) -> Result<(), Error> {
    let (now, asks_new) = (now(), !are_joins_urgent(monitor));
    let unresumed = Vec::from_iter(monitor.live().unresumed.values().flatten().cloned());
    let due = choose(monitor, |name, worker| {
        let Some(age) = worker.asked.map(|asked| now - asked) else { return asks_new };
        let lacks_heartbeats = worker.interval().is_none();
        let needs_answer = lacks_heartbeats
            || unresumed.contains(name)
            || (worker.queues.is_none() && worker.times_asked < TRIES);
        let is_shown = now - worker.shown < SHOWN_AGE;
        (age > RETRY && needs_answer) || (age > SHOWN_AGE && is_shown) || (age > AGE && asks_all)
    });
    if !due.names.is_empty() {
        // `describe` asks two questions, and three more for each queue that a worker has not resumed.
        let unresumed = {
            let live = monitor.live();
            live.unresumed.keys().filter(|queue| !live.lagging(queue).is_empty()).count()
        };
        monitor.turn(u8::try_from(2 + 3 * unresumed).unwrap_or(u8::MAX), due.destination().len()).await;
    }
    describe(monitor, due).await
}

#[derive(Default)]
struct Due {
    names: Vec<String>,
    /// Those of them that have not answered yet.
    new: Vec<String>,
}

impl Due {
    /// The names for a question. An empty list addresses all workers.
    fn destination(&self) -> &[String] {
        if self.names.len() > AT_ONCE { &[] } else { &self.names }
    }
}

fn choose(monitor: &Monitor, is_due: impl Fn(&String, &Worker) -> bool) -> Due {
    let (mut due, cluster) = (Due::default(), &mut monitor.live().cluster);
    for (name, worker) in
        cluster.workers.iter_mut().filter(|(name, worker)| worker.is_online() && is_due(name, worker))
    {
        worker.times_asked = worker.times_asked.saturating_add(1);
        if worker.asked.replace(now()).is_none() || worker.queues.is_none() {
            due.new.push(name.clone());
        }
        due.names.push(name.clone());
    }
    due
}

/// Asks workers for their queues and statistics, and applies `--enable-events` and the pauses to them.
async fn describe(monitor: &Monitor, due: Due) -> Result<(), Error> {
    if due.names.is_empty() {
        return Ok(());
    }
    let names = due.destination();
    tokio::try_join!(monitor.inspect(names, "active_queues"), monitor.inspect(names, "stats"))?;
    let mut new = due.new;
    if monitor.options.enable_events && !monitor.options.read_only {
        let scope = Scope::of(monitor); // tells the workers of this app from others on the broker
        new.retain(|name| scope.owns_worker(name));
        if !new.is_empty() {
            monitor.client.control().destination(&new).broadcast("enable_events", Map::new()).await?;
        }
    }
    follow_pauses(monitor).await // stops the workers that still consume a paused queue
}

pub(super) async fn follow_opened(monitor: Arc<Monitor>) {
    loop {
        tokio::time::sleep(Duration::from_secs(1)).await;
        if let Err(error) = describe_opened(&monitor).await {
            tracing::debug!("an open worker is not described: {error}");
            tokio::time::sleep(Duration::from_secs_f64(RETRY)).await;
        }
    }
}

async fn describe_opened(monitor: &Monitor) -> Result<(), Error> {
    // `opened` is when its own page last showed it. That page counts as open for 3 s afterwards.
    let is_due = |worker: &Worker| now() - worker.opened < 3.0 && !worker.answers.contains_key("registered");
    let due = |(name, worker): (&String, &Worker)| is_due(worker).then(|| name.clone());
    let names: Vec<_> = monitor.live().cluster.online().filter_map(due).take(AT_ONCE).collect();
    if !names.is_empty() && monitor.lets_page_ask(/* questions */ 2, names.len()) {
        tokio::try_join!(monitor.inspect(&names, "registered"), monitor.inspect(&names, "conf"))?;
    }
    Ok(())
}

/// Any worker with *linear* gossip, which is celeriac's own, knows the leader and the watchers.
async fn ask_for_leader(monitor: &Monitor) -> Result<(), Error> {
    let asked = {
        let live = monitor.live();
        let linear = live.cluster.online().filter(|(_, worker)| worker.is_linear());
        // A worker counts as lost at `expires`, so the one with the latest time is the most likely to be alive.
        linear.max_by_key(|(_, worker)| worker.expires as i64).map(|(name, _)| name.clone())
    };
    let Some(asked) = asked else { return Ok(()) };
    // This counts as two questions, because the client first finds celeriac's workers by `stats`.
    monitor.turn(/* questions */ 2, /* destinations */ 1).await;
    let replies = monitor.ask(&[asked], "cluster", Map::new()).await?;
    if let Some(answer) = replies.first().and_then(|reply| reply.value.as_map()) {
        let name = |name: &Value| name.as_str().map(str::to_owned);
        let cluster = &mut monitor.live().cluster;
        cluster.leader = answer.get("lead").and_then(name);
        let watchers = answer.get("watchers").and_then(Value::as_list).unwrap_or_default();
        cluster.watchers = watchers.iter().filter_map(name).take(16).collect();
    }
    Ok(())
}
