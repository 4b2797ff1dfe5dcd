//! Asks workers for what their heartbeats lack: once when they join, and a few at a time while somebody watches.

use std::sync::Arc;
use std::time::Duration;

use celeriac_protocol::{Map, Value};
use celeriac_worker::wall::now;

use crate::actions::queues::enforce_pauses;
use crate::actions::scope::Scope;
use crate::cluster::Worker;
use crate::error::Error;
use crate::monitor::Monitor;

/// The most workers in one question.
const AT_ONCE: usize = 100;
/// Seconds after which an answer is old: that of a worker on a page, and that of any other.
const SHOWN_AGE: f64 = 10.0;
const AGE: f64 = 60.0;
/// Seconds after which a worker is asked again that has not answered, or shows its life in no other way.
const RETRY: f64 = 15.0;
/// A larger cluster is neither searched for workers without heartbeats, nor asked about workers that no page shows.
const SMALL: usize = 100;

pub(super) async fn follow(monitor: Arc<Monitor>) {
    let (mut searched, mut asked_for_leader) = (None, 0.0);
    loop {
        tokio::time::sleep(Duration::from_secs(1)).await;
        if monitor.live().disconnected.is_some() {
            continue;
        }
        let (is_watched, is_small) = (monitor.is_watched(), monitor.live().cluster.workers.len() <= SMALL);
        let round = async {
            refresh(&monitor, is_watched && is_small).await?;
            describe_opened(&monitor).await?;
            if is_watched && now() - asked_for_leader > SHOWN_AGE / 2.0 {
                asked_for_leader = now();
                ask_for_leader(&monitor).await?;
            }
            if searched.is_none_or(|last| is_watched && is_small && now() - last > AGE) {
                searched = Some(now());
                monitor.inspect(&[], "ping").await?;
            }
            Ok::<_, Error>(())
        };
        if let Err(error) = round.await {
            tracing::warn!("Cannot query the workers: {error}");
            tokio::time::sleep(Duration::from_secs_f64(RETRY)).await;
        }
    }
}

async fn refresh(monitor: &Monitor, asks_all: bool) -> Result<(), Error> {
    let now = now();
    let is_due = |worker: &Worker| {
        let age = worker.asked.map_or(f64::MAX, |asked| now - asked);
        let needs_answer = worker.interval().is_none() || worker.queues.is_none() && now - worker.since < AGE;
        age > RETRY && (needs_answer || worker.asked.is_none())
            || age > SHOWN_AGE && now - worker.shown < SHOWN_AGE
            || age > AGE && asks_all
    };
    let (mut names, mut new) = (Vec::new(), Vec::new());
    {
        let mut live = monitor.live();
        let mut due: Vec<_> = live
            .cluster
            .workers
            .iter_mut()
            .filter(|(_, worker)| worker.is_online() && is_due(worker))
            .collect();
        due.sort_by_key(|(_, worker)| worker.asked.map(|asked| asked as i64));
        for (name, worker) in due.into_iter().take(AT_ONCE) {
            if worker.asked.replace(now).is_none() || worker.queues.is_none() {
                new.push(name.clone());
            }
            names.push(name.clone());
        }
    }
    if names.is_empty() {
        return Ok(());
    }
    tokio::try_join!(monitor.inspect(&names, "active_queues"), monitor.inspect(&names, "stats"))?;
    if monitor.options.read_only {
        return Ok(());
    }
    if monitor.options.enable_events {
        let scope = Scope::of(monitor);
        new.retain(|name| scope.owns_worker(name));
        if !new.is_empty() {
            monitor.client.control().destination(&new).broadcast("enable_events", Map::new()).await?;
        }
    }
    enforce_pauses(monitor).await
}

/// Asks for the tasks and settings of workers whose own pages are open.
async fn describe_opened(monitor: &Monitor) -> Result<(), Error> {
    let is_due = |worker: &Worker| now() - worker.opened < 3.0 && !worker.answers.contains_key("registered");
    let names: Vec<_> = monitor
        .live()
        .cluster
        .online()
        .filter(|(_, worker)| is_due(worker))
        .map(|(name, _)| name.clone())
        .collect();
    if !names.is_empty() {
        tokio::try_join!(monitor.inspect(&names, "registered"), monitor.inspect(&names, "conf"))?;
    }
    Ok(())
}

/// Any worker with linear gossip knows the leader and the watchers.
async fn ask_for_leader(monitor: &Monitor) -> Result<(), Error> {
    let asked = {
        let live = monitor.live();
        let linear = live.cluster.online().filter(|(_, worker)| worker.is_linear());
        linear.max_by_key(|(_, worker)| worker.expires as i64).map(|(name, _)| name.clone())
    };
    let Some(asked) = asked else { return Ok(()) };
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
