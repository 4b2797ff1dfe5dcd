//! The workers that the monitor knows, from their events and their answers to remote control.
//!
//! A worker *joins* with its first sign of life, *leaves* with `worker-offline`, and is *lost* if no sign comes before
//! it expires. Each such change is added to [`News`] for the history. A *gap* is a time in which the monitor may have
//! missed events. No I/O: the caller passes the time, in seconds since 1970.

mod held;
mod worker;

use std::collections::{BTreeMap, VecDeque};

use celeriac_protocol::{Event, Value};

pub(crate) use self::held::Countdowns;
pub(crate) use self::worker::Worker;
use crate::history::timeline::Change;
use crate::history::{Gone, ONLY_QUEUE, SOFTWARE};
use crate::text::masked;

/// The most workers. Further ones are not shown.
const MAX_WORKERS: usize = 10_000;
/// The most bytes of one answer that are kept.
const MAX_ANSWER: usize = 256 << 10;
/// Seconds between the heartbeats of a worker that does not state them: Celery's default.
const USUAL_INTERVAL: f64 = 2.0;
/// Seconds that a heartbeat may be late, besides Celery's two intervals.
const MARGIN: f64 = 3.0;
/// Seconds for which an answer or an event of a task shows that a worker without heartbeats lives.
const WITHOUT_HEARTBEATS: f64 = 60.0;
/// The same in a large cluster, where it is asked less often.
const WITHOUT_HEARTBEATS_IF_LARGE: f64 = 900.0;
/// The most workers of a cluster that is not large.
const SMALL: usize = 100;
/// Seconds that all workers get to show themselves after a gap. After a long outage, they take long to connect again.
const GRACE: f64 = 10.0;
const LONGEST_GRACE: f64 = 40.0;
/// Seconds over which heartbeats are counted.
const WINDOW: f64 = 20.0;

/// What the history has to store.
#[derive(Debug, Default)]
pub(crate) struct News {
    pub changes: Vec<Change>,
    /// The workers whose unfinished tasks the history must give up.
    pub gone: Vec<Gone>,
}

#[derive(Debug, Default)]
pub(crate) struct Cluster {
    pub workers: BTreeMap<String, Worker>,
    pub leader: Option<String>,
    pub watchers: Vec<String>,
    pub news: News,
    online: usize,
    heartbeats: u64,
    /// Times, and the number of heartbeats up to each.
    samples: VecDeque<(f64, u64)>,
}

impl Cluster {
    /// Begins with the workers that the history knows. Those that have died meanwhile are lost soon.
    pub(crate) fn restored(last_changes: Vec<Change>, now: f64) -> Self {
        let worker = |Change { at, worker, kind, process }| {
            let status = [Change::JOINED, Change::LEFT]
                .into_iter()
                .find(|known| *known == kind)
                .unwrap_or(Change::LOST);
            (worker, Worker { status, since: at, process, expires: now + GRACE, ..Worker::default() })
        };
        let workers: BTreeMap<_, _> = last_changes.into_iter().map(worker).collect();
        let online = workers.values().filter(|worker| worker.is_online()).count();
        Cluster { workers, online, ..Cluster::default() }
    }

    pub(crate) fn online(&self) -> impl Iterator<Item = (&String, &Worker)> {
        self.workers.iter().filter(|(_, worker)| worker.is_online())
    }

    /// The workers that have been silent for too long.
    pub(crate) fn overdue(&self, now: f64) -> impl Iterator<Item = &String> {
        self.online().filter(move |(_, worker)| worker.expires < now).map(|(name, _)| name)
    }

    /// Each question reaches all workers, so a large cluster is asked little.
    pub(crate) fn is_large(&self) -> bool {
        self.online > SMALL
    }

    pub(crate) fn consumers(&self) -> BTreeMap<&String, usize> {
        let mut consumers = BTreeMap::new();
        self.online()
            .flat_map(|(_, worker)| worker.queues.iter().flatten())
            .for_each(|name| *consumers.entry(name).or_default() += 1);
        consumers
    }

    /// Whether a worker has started after this time, by its uptime. The margin allows for the delay of its answer.
    pub(crate) fn has_started_after(&self, name: &str, time: f64) -> bool {
        self.workers
            .get(name)
            .and_then(|worker| worker.started)
            .is_some_and(|started| started - MARGIN > time)
    }

    /// Heartbeats per second.
    pub(crate) fn heartbeat_rate(&self) -> Option<f64> {
        let ((start, before), (end, after)) = (self.samples.front()?, self.samples.back()?);
        (end - start >= 2.0).then(|| (after - before) as f64 / (end - start))
    }

    /// Handles `worker-online`, `worker-heartbeat` and `worker-offline`.
    pub(crate) fn on_worker_event(&mut self, event: &Event, now: f64) {
        let own = event.fields.get("celeriac").and_then(Value::as_map);
        // Processes with one name are told apart by celeriac's start time, or else by the pid.
        let process = own.and_then(|own| own.get("started")?.as_i64()).or(event.pid);
        let known = self.workers.get(&event.hostname);
        let is_other_process =
            known.is_some_and(|worker| worker.process.zip(process).is_some_and(|(old, new)| old != new));
        let is_online = known.is_some_and(Worker::is_online);
        match event.subject() {
            "offline" if is_online && !is_other_process => {
                return self.remove(&event.hostname, Change::LEFT, event.timestamp, now);
            }
            // A heartbeat from before `worker-offline` must not bring the worker back.
            "heartbeat" if known.is_some_and(|worker| event.timestamp <= worker.left) => return,
            "heartbeat" => self.heartbeats += 1,
            "online" => {}
            _ => return,
        }
        // Heartbeats alone prove no restart: during a rolling deploy, two processes with one name may beat in turn.
        // That cannot be so if the old process has sent none, and so has no `interval`.
        let shows_restart =
            event.subject() == "online" || known.is_some_and(|worker| worker.interval().is_none());
        if is_other_process && is_online && shows_restart {
            self.remove(&event.hostname, Change::LOST, event.timestamp, now);
        }
        let Some(worker) = self.join(&event.hostname, process, now) else { return };
        // The monitor hears of all tasks of a worker whose start it has seen.
        worker.are_tasks_known |= event.subject() == "online";
        worker.lacks_stacks &= worker.process == process; // a new process may support the command `stacks`
        let freq = worker.reported.freq;
        (worker.process, worker.reported.celeriac) = (process, None);
        // Only the last heartbeat counts, also after this machine's clock was set back.
        worker.reported.heartbeats.clear();
        worker.reported.update(event, now, /* lag */ 0.0);
        // The answer to the command `heartbeat` lacks `active`, and its `freq` is not the worker's. The old one stays.
        if event.fields.get("active").is_none() {
            return (worker.reported.freq, worker.expires) = (freq, worker.expires.max(now + GRACE));
        }
        if !event.fields.get("freq").and_then(Value::as_f64).is_some_and(|interval| interval > 0.0) {
            worker.reported.freq = USUAL_INTERVAL;
        }
        worker.expires = worker.reported.heartbeat_expires().unwrap_or(now) + MARGIN;
        worker.note_held(event, now); // reads which tasks the worker holds
        worker.free_since = match worker.has_free_slot() {
            Some(true) => worker.free_since.or(Some(now)),
            _ => None,
        };
        // A worker whose count of processed tasks rises without any task event has those events switched off.
        // `expires - now` is the time allowed until the next heartbeat, so it covers the time since the last one.
        let is_quiet = worker.last_task_event.is_none_or(|last| now - last > worker.expires - now);
        let counted = std::mem::replace(&mut worker.counted, worker.reported.processed);
        if is_quiet && counted.is_some() && worker.counted > counted {
            worker.silent_since.get_or_insert(now);
        }
    }

    /// Handles an event of a task, and adds what it does not state: the worker's software, and its queue if there is only
    /// one.
    pub(crate) fn on_task_event(&mut self, event: &mut Event, now: f64) {
        if let Some(software) = self.software_of(event) {
            event.fields.insert(SOFTWARE, software);
        }
        // Celery sends its last events of tasks after `worker-offline`.
        let known = self.workers.get(&event.hostname);
        let has_left =
            known.is_some_and(|worker| event.timestamp < worker.left + GRACE && !worker.is_online());
        // An event that another worker has sent in this worker's name (`reported_by`) is no sign of life.
        let own = event.fields.get("celeriac").and_then(Value::as_map);
        let is_by_another = own.is_some_and(|own| own.get("reported_by").is_some());
        let is_of_run = matches!(event.subject(), "received" | "started" | "succeeded" | "failed");
        if has_left || is_by_another || !is_of_run {
            return;
        }
        let Some(worker) = self.heard(&event.hostname, now) else { return };
        (worker.has_events_on, worker.last_task_event, worker.silent_since) = (true, Some(now), None);
        if let (Some([queue]), "received") = (worker.queues.as_deref(), event.subject()) {
            event.fields.insert(ONLY_QUEUE, queue.as_str());
        }
    }

    /// Handles the answer of a worker to remote control.
    pub(crate) fn on_answer(&mut self, name: &str, command: &'static str, answer: &Value, now: f64) {
        // A worker answers while it shuts down.
        let has_just_left = |worker: &Worker| worker.status == Change::LEFT && now - worker.since < GRACE;
        if name.len() > 255 || self.workers.get(name).is_some_and(has_just_left) {
            return;
        }
        if command == "stats" {
            self.notice_restart(name, answer, now);
        }
        let Some(worker) = self.heard(name, now) else { return };
        match command {
            "ping" => return,
            "stats" => worker.read_stats(answer),
            "active_queues" => {
                let name = |queue: &Value| {
                    Some(queue.as_map()?.get("name")?.as_str()?.to_owned()).filter(|name| name.len() < 256)
                };
                worker.queues =
                    answer.as_list().map(|queues| queues.iter().filter_map(name).take(1000).collect());
            }
            _ => {}
        }
        let json = match command {
            "stats" => serde_json::value::to_raw_value(&masked_stats(answer)),
            "conf" => serde_json::value::to_raw_value(&masked("", answer)),
            _ => serde_json::value::to_raw_value(answer),
        };
        if let Ok(json) = json
            && json.get().len() <= MAX_ANSWER
        {
            worker.answers.insert(command, json);
        }
        worker.answered = now;
    }

    /// Declares workers lost, and forgets those that are gone for `keep` seconds. Call it only when all events up to now
    /// are handled: a monitor that is behind or cut off knows nothing about them.
    pub(crate) fn sweep(&mut self, now: f64, keep: f64) {
        let lost: Vec<_> = self.overdue(now).cloned().collect();
        lost.iter().for_each(|name| self.remove(name, Change::LOST, f64::MAX, now));
        self.workers.retain(|_, worker| worker.is_online() || now - worker.since <= keep);
        self.samples.retain(|(time, _)| now - time <= WINDOW);
        self.samples.push_back((now, self.heartbeats));
    }

    /// Gives all workers time for their next heartbeat. The tasks that they have run in the gap may lack their events.
    pub(crate) fn after_gap(&mut self, start: f64, now: f64) {
        self.samples.clear();
        let grace = (now - start).clamp(GRACE, LONGEST_GRACE);
        for worker in self.workers.values_mut() {
            worker.expires = worker.expires.max(now + grace.max(2.0 * worker.interval().unwrap_or(0.0)));
            worker.silent_since.take_if(|since| *since > start);
            worker.counted = None;
        }
    }

    /// The software of the worker that has received or failed a task. During a deploy, the last heartbeat may be of another
    /// process with the same name, so it counts only if the event agrees on whether that is celeriac.
    fn software_of(&mut self, event: &Event) -> Option<String> {
        let is_received = event.subject() == "received";
        if !is_received && event.subject() != "failed" {
            return None;
        }
        // `task-failed` has no field that tells celeriac from Celery, so it falls back on the last `task-received`.
        let worker = self.workers.get_mut(&event.hostname);
        let stated = worker.as_deref().and_then(Worker::software);
        if !is_received {
            return stated.or(worker?.last_software.clone());
        }
        let is_celeriac = event.fields.get("celeriac").is_some();
        let stated = stated.filter(|stated| stated.starts_with("celeriac") == is_celeriac);
        let software = stated.or_else(|| Some(if is_celeriac { "celeriac" } else { "Celery" }.to_owned()));
        if let Some(worker) = worker {
            worker.last_software.clone_from(&software);
        }
        software
    }

    /// Without heartbeats, only its uptime shows that another process has taken a worker's name.
    fn notice_restart(&mut self, name: &str, stats: &Value, now: f64) {
        let uptime = stats.as_map().and_then(|stats| stats.get("uptime")?.as_f64());
        let Some((worker, uptime)) = self.heard(name, now).zip(uptime) else { return };
        let earlier = worker.started.replace(now - uptime);
        if worker.interval().is_none() && earlier.is_some_and(|earlier| now - uptime > earlier + GRACE) {
            let slots = worker.concurrency.unwrap_or(0).unsigned_abs();
            // The margin allows for the answer's delay, so that no task of the new process is given up.
            let before = now - uptime - MARGIN;
            self.news.gone.push(Gone { worker: name.to_owned(), before, has_died: true, slots });
        }
    }

    /// Notes a sign of life other than a heartbeat, which joins the worker and postpones its expiry.
    fn heard(&mut self, name: &str, now: f64) -> Option<&mut Worker> {
        let without_heartbeats =
            if self.is_large() { WITHOUT_HEARTBEATS_IF_LARGE } else { WITHOUT_HEARTBEATS };
        let worker = self.join(name, None, now)?;
        worker.expires = worker.expires.max(now + worker.interval().map_or(without_heartbeats, |_| MARGIN));
        Some(worker)
    }

    /// Adds a worker unless it is online. A full list forgets the one that is gone longest, or returns `None`.
    fn join(&mut self, name: &str, process: Option<i64>, now: f64) -> Option<&mut Worker> {
        let known = self.workers.get(name);
        if !known.is_some_and(Worker::is_online) {
            if known.is_none() && self.workers.len() >= MAX_WORKERS {
                let gone = self.workers.iter().filter(|(_, worker)| !worker.is_online());
                let oldest = gone.min_by_key(|(_, worker)| worker.since as i64)?.0.clone();
                self.workers.remove(&oldest);
            }
            self.online += 1;
            let worker = Worker { status: Change::JOINED, since: now, process, ..Worker::default() };
            self.news.changes.push(worker.last_change(name));
            self.workers.insert(name.to_owned(), worker);
        }
        self.workers.get_mut(name)
    }

    /// Notes that a worker has left or is lost. It no longer has the tasks that it has received before `by_its_clock`.
    fn remove(&mut self, name: &str, status: &'static str, by_its_clock: f64, now: f64) {
        let Some(worker) = self.workers.get_mut(name) else { return };
        self.online -= usize::from(worker.is_online());
        (worker.status, worker.since, worker.reported.active) = (status, now, None);
        worker.left = if status == Change::LEFT { by_its_clock } else { 0.0 };
        self.news.changes.push(worker.last_change(name));
        let (has_died, concurrency) =
            (status == Change::LOST, worker.concurrency.unwrap_or(0).unsigned_abs());
        // How many tasks may have started without an event: any number if its events are off, and one for each slot if
        // it has died.
        let slots = if worker.silent_since.is_some() { u64::MAX } else { concurrency * u64::from(has_died) };
        self.news.gone.push(Gone { worker: name.to_owned(), before: by_its_clock, has_died, slots });
        self.watchers.retain(|watcher| watcher != name);
        self.leader.take_if(|leader| leader == name);
    }
}

/// Hides the secrets in an answer to `stats`. The part `total` stays as it is, because its keys are the names of tasks,
/// and one such as `reset_password` would be taken for a secret.
fn masked_stats(stats: &Value) -> Value {
    let part = |(name, value): (&str, &Value)| {
        (name.to_owned(), if name == "total" { value.clone() } else { masked(name, value) })
    };
    stats.as_map().map_or(Value::Null, |stats| Value::Map(stats.iter().map(part).collect()))
}

#[cfg(test)]
mod tests;
