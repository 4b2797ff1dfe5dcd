//! Keeps actions within the app's deployment. Events and remote control reach all apps on a broker.
//!
//! A *deployment* is one app with its queues (`deployment.rs`). A worker belongs to it if it states that app, or consumes one of
//! those queues.

use std::collections::HashMap;

use crate::cluster::Worker;
use crate::deployment::Deployment;
use crate::error::Error;
use crate::history::Task;
use crate::history::timeline::Paused;
use crate::monitor::Monitor;

/// Why an action is refused.
pub(crate) const FOREIGN: &str = "is not known to belong to this monitor's app (see --own-queues)";

/// What belongs to the deployment at one moment. Without an app, everything does.
pub(crate) struct Scope {
    /// The deployment, widened by the queues of the workers that state its app.
    deployment: Option<Deployment>,
    /// For each worker whose queues are known, whether it belongs to the deployment.
    workers: HashMap<String, bool>,
}

impl Scope {
    pub(crate) fn of(monitor: &Monitor) -> Self {
        let mut scope = Scope { deployment: None, workers: HashMap::new() };
        let Some(deployment) = &monitor.client.deployment else { return scope };
        let (deployment, live) = (deployment.with(&monitor.options.own_queues), monitor.live());
        let mut consumed = Vec::new();
        for (name, worker) in live.cluster.workers.iter().filter(|(_, worker)| worker.queues.is_some()) {
            let (app, queues) = (worker.app.as_deref(), queues(name, worker, &live.paused));
            let has_app = deployment.owns(app, None);
            let is_own =
                worker.is_own || has_app || queues.iter().any(|queue| deployment.owns(app, Some(queue)));
            scope.workers.insert(name.clone(), is_own);
            // Only a worker that states the app adds its queues. One that merely shares a queue may serve others too.
            consumed.extend(queues.into_iter().filter(|_| has_app));
        }
        Scope { deployment: Some(deployment.with(consumed)), ..scope }
    }

    /// Whether a task of this queue belongs to the deployment. `app` is the app that its worker has stated, if any.
    pub(crate) fn owns(&self, app: Option<&str>, queue: &str) -> bool {
        self.deployment.as_ref().is_none_or(|deployment| deployment.owns(app, Some(queue)))
    }

    /// Whether a periodic task with this queue belongs to the deployment.
    pub(crate) fn owns_entry(&self, queue: Option<&str>) -> bool {
        self.deployment.as_ref().is_none_or(|deployment| deployment.owns_entry(queue))
    }

    pub(crate) fn owns_worker(&self, name: &str) -> bool {
        self.deployment.is_none() || self.workers.get(name) == Some(&true)
    }

    /// Judges a task by its app and queue, or else by its worker. `None` if none of them is known.
    pub(crate) fn owns_task(&self, task: &Task) -> Option<bool> {
        let Some(deployment) = &self.deployment else { return Some(true) };
        match (task.app.as_deref(), task.queue.as_deref()) {
            (None, None) => self.workers.get(task.worker()?).copied(),
            (app, queue) => Some(deployment.owns(app, queue)),
        }
    }
}

/// The queues that a worker consumes, or will consume again when their pause ends.
fn queues<'a>(name: &str, worker: &'a Worker, paused: &'a Paused) -> Vec<&'a String> {
    let paused = paused.iter().filter(|(_, workers)| workers.contains(name)).map(|(queue, _)| queue);
    worker.queues.iter().flatten().chain(paused).collect()
}

/// Narrows `names` to the deployment's workers. It first asks those whose queues or app are not known yet.
pub(crate) async fn own_workers(monitor: &Monitor, mut names: Vec<String>) -> Result<Vec<String>, Error> {
    if monitor.client.deployment.is_none() {
        return Ok(names);
    }
    let is_described = |worker: &Worker| worker.queues.is_some() && worker.answers.contains_key("stats");
    let is_unknown = |name: &&String| !monitor.live().cluster.workers.get(*name).is_some_and(is_described);
    let unknown: Vec<_> = names.iter().filter(is_unknown).cloned().collect();
    if !unknown.is_empty() {
        tokio::try_join!(monitor.inspect(&unknown, "active_queues"), monitor.inspect(&unknown, "stats"))?;
    }
    let scope = Scope::of(monitor);
    names.retain(|name| scope.owns_worker(name));
    // `is_own` keeps a worker in the deployment even if the action takes away the queues that show it to belong there.
    let workers = &mut monitor.live().cluster.workers;
    for name in &names {
        if let Some(worker) = workers.get_mut(name) {
            worker.is_own = true;
        }
    }
    Ok(names)
}

/// Refuses a worker of another deployment.
pub(crate) async fn check_worker(monitor: &Monitor, name: &str) -> Result<(), Error> {
    let is_own = !own_workers(monitor, vec![name.to_owned()]).await?.is_empty();
    is_own.then_some(()).ok_or_else(|| Error::Refused(format!("the worker {FOREIGN}")))
}

/// Refuses a queue of another deployment.
pub(crate) fn check_queue(monitor: &Monitor, name: &str) -> Result<(), Error> {
    let is_own = Scope::of(monitor).owns(None, name);
    is_own.then_some(()).ok_or_else(|| Error::Refused(format!("the queue {FOREIGN}")))
}

/// Refuses a queue that another deployment's worker consumes. A new queue belongs to nobody yet.
pub(crate) async fn check_free_queue(monitor: &Monitor, name: &str) -> Result<(), Error> {
    if Scope::of(monitor).owns(None, name) {
        return Ok(());
    }
    // What the monitor knows of a worker's queues may be old.
    monitor.inspect(&[], "active_queues").await?;
    let consumers = consumers(monitor, name);
    let is_free = own_workers(monitor, consumers.clone()).await? == consumers;
    is_free.then_some(()).ok_or_else(|| Error::Refused(format!("the queue {FOREIGN}")))
}

/// The workers that are known to consume a queue.
pub(super) fn consumers(monitor: &Monitor, queue: &str) -> Vec<String> {
    let live = monitor.live();
    live.cluster.online().filter(|(_, worker)| worker.consumes(queue)).map(|(name, _)| name.clone()).collect()
}
