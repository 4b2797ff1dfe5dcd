//! Decides which workers are dead, and what that means for their tasks. It has no I/O and no clock.
//!
//! A *record* in the recovery log says that a worker runs a task, until a heartbeat of that worker *closes* it. A
//! *tick* is an entry that the judge writes to itself. The judge decides only when a tick has come back, and only then
//! does a worker's silence grow. So a broker that is away, blocked or behind makes nobody look dead, and neither does a
//! pause of the judge. A *call* is a hash that all deliveries of a task share. `recovery.rs` has the other terms.

#[cfg(test)]
mod tests;
mod worker;

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use tokio::time::Instant;

pub(super) use self::worker::Evidence;
use self::worker::{Held, MIN_RETRIES, Worker, lost_after};
use crate::dispatch::Answer;
use crate::shared::recovery_log::entry::{Early, Heartbeat, Late, Record, State, Task, pulse};

/// How long the log keeps the heartbeat of a worker without open records. Its next record may come without a new one.
const HEARTBEAT_KEPT: Duration = Duration::from_secs(5);
/// The pause before a verdict is tried again. It doubles six times.
const RETRY_PAUSE: Duration = Duration::from_secs(5);
/// How long the last heartbeat of a worker without records is remembered.
pub(super) const REMEMBERED: Duration = Duration::from_secs(60);
/// The most bytes of all records, and what each record and worker counts for besides its message.
const MAX_BYTES: usize = 256 << 20;
const OVERHEAD: usize = 1024;
/// The most verdicts that are carried out at once.
const MAX_VERDICTS: usize = 16;

#[derive(Default)]
pub(super) struct Judge {
    workers: HashMap<String, Worker>,
    /// The *questions*: records of redelivered late tasks whose workers wait to hear if they may start. Each has the
    /// queue for its answer. Only the id is kept, because a reconnect may replace the record.
    questions: Vec<(RecordId, String)>,
    bytes: usize,
    /// The number of verdicts that are being carried out.
    verdicts: usize,
    /// The tags of the entries that can be acknowledged, in this order.
    pub(super) settled: Vec<u64>,
}

/// A worker and a serial number.
pub(super) type RecordId = (String, u64);

#[derive(Debug, PartialEq)]
pub(super) enum Decision {
    /// Fail this task, and report that by [`Judge::judged`].
    Fail {
        id: RecordId,
        hostname: String,
        task: Early,
        evidence: Evidence,
        /// Whether the verdict has attempts left, so that postponing it cannot lose it.
        may_postpone: bool,
    },
    Answer {
        queue: String,
        serial: u64,
        answer: Answer,
    },
}

impl Judge {
    pub(super) fn is_empty(&self) -> bool {
        self.workers.values().all(|worker| worker.records.is_empty())
    }

    pub(super) fn has_questions(&self) -> bool {
        !self.questions.is_empty()
    }

    /// The early tasks that have to fail, and whose verdicts are not carried out yet.
    pub(super) fn lost_tasks(&self) -> impl Iterator<Item = &Early> {
        let records = self.workers.values().flat_map(|worker| {
            worker.records.values().map(|held| &held.record).filter(|record| worker.has_lost(record))
        });
        records.filter_map(|record| match &record.task {
            Task::Early(task) => Some(task),
            Task::Late(_) | Task::Returned(_) => None,
        })
    }

    /// Takes a record, whose entry in the log has the delivery tag `tag`. Returns false if there is no room for it.
    pub(super) fn record(&mut self, tag: u64, record: Record, now: Instant) -> bool {
        let (id, has_room) = ((record.worker.clone(), record.serial), self.has_room());
        let is_news = self.hear(&id.0, now).is_some_and(|worker| {
            let is_closed = worker.heartbeat.as_ref().is_some_and(|heartbeat| heartbeat.closes(&record));
            // A newer record replaces an open one, unless its verdict is being carried out (`verdict_at` is `None`).
            let is_replaceable = |held: &Held| held.record.state == State::Open && held.verdict_at.is_some();
            !is_closed && worker.records.get(&id.1).is_none_or(is_replaceable)
        });
        if !(is_news && has_room) {
            self.settled.push(tag);
            return has_room;
        }
        self.remove(&id);
        self.bytes += size(&record);
        if let Task::Late(Late { reply_to: Some(queue), .. }) = &record.task {
            self.questions.push((id.clone(), queue.clone()));
        }
        let held = Held { tag, record, verdict_at: Some(now), attempts: 0 };
        self.workers.entry(id.0).and_modify(|worker| drop(worker.records.insert(id.1, held)));
        true
    }

    /// Takes a heartbeat. The one before it is acknowledged after the records that it closes.
    pub(super) fn heartbeat(&mut self, tag: u64, heartbeat: Heartbeat, now: Instant) {
        let (name, mut outdated) = (heartbeat.worker.clone(), Some(tag));
        let is_newer = |worker: &&mut Worker| {
            worker.heartbeat.as_ref().is_none_or(|last| last.number < heartbeat.number)
        };
        if let Some(worker) = self.hear(&name, now).filter(is_newer) {
            let closed = worker.records.iter().filter(|(_, held)| heartbeat.closes(&held.record));
            let closed: Vec<_> = closed.map(|(serial, _)| (name.clone(), *serial)).collect();
            worker.heartbeat = Some(heartbeat);
            outdated = worker.heartbeat_tag.replace(tag);
            closed.iter().for_each(|id| self.remove(id));
        }
        self.settled.extend(outdated);
    }

    /// Drops other workers' records of these early calls, which `receiver` got as redeliveries. Their acknowledgements
    /// were lost, so the calls run again and need no verdict.
    pub(super) fn redelivered(&mut self, receiver: &str, calls: &[String]) {
        if calls.is_empty() {
            return;
        }
        let calls: HashSet<&String> = calls.iter().collect();
        let mut moved = Vec::new();
        for (name, worker) in self.workers.iter().filter(|(name, _)| name.as_str() != receiver) {
            for (serial, held) in &worker.records {
                if matches!(&held.record.task, Task::Early(Early { call: Some(call), .. }) if calls.contains(call))
                {
                    moved.push((name.clone(), *serial));
                }
            }
        }
        moved.iter().for_each(|id| self.remove(id));
    }

    /// Returns whether a tick is needed. `is_gone` says whether a record's process has ended, if that is visible from
    /// here. It is asked before the tick is sent, so that the tick returns after the last entry of a dead worker.
    pub(super) fn prepare_tick(&mut self, now: Instant, is_gone: impl Fn(&Record) -> Option<bool>) -> bool {
        let is_due = |worker: &Worker| worker.records.values().any(|held| worker.needs_tick(held, now));
        let is_needed = self.has_questions() || self.workers.values().any(is_due);
        for worker in self.workers.values_mut().filter(|_| is_needed) {
            let Some(Held { record, .. }) = worker.records.values().next() else { continue };
            let is_gone = is_gone(record);
            worker.is_gone = is_gone == Some(true);
            // A live process that has been silent for longer than a heartbeat's interval cannot reach the log.
            worker.was_cut_off |= is_gone == Some(false) && worker.silence > pulse(lost_after(record));
        }
        is_needed
    }

    /// The broker has not taken a tick, so it may not have taken a worker's last heartbeat either.
    pub(super) fn tick_refused(&mut self) {
        self.workers.values_mut().for_each(|worker| worker.was_refused = true);
    }

    /// A tick has come back: the silences grow, and the due verdicts and all answers follow.
    pub(super) fn ticked(&mut self, now: Instant) -> Vec<Decision> {
        let mut decisions = Vec::new();
        for (name, worker) in &mut self.workers {
            // A pulse is the time between two heartbeats. A tick that took long adds at most two of them.
            let pulse = pulse(worker.records.values().next().and_then(|held| lost_after(&held.record)));
            worker.silence += (now - std::mem::replace(&mut worker.counted, now)).min(2 * pulse);
            let due = worker.records.iter().filter(|(_, held)| worker.awaits_verdict(held, now));
            let due = due.map(|(serial, held)| (*serial, worker.evidence(&held.record)));
            for (serial, evidence) in due.take(MAX_VERDICTS - self.verdicts).collect::<Vec<_>>() {
                let Some(held) = worker.records.get_mut(&serial) else { continue };
                let Task::Early(task) = &held.record.task else { continue };
                (held.verdict_at, self.verdicts) = (None, self.verdicts + 1);
                let (id, hostname, task) =
                    ((name.clone(), serial), held.record.hostname.clone(), task.clone());
                let may_postpone = held.attempts < MIN_RETRIES;
                decisions.push(Decision::Fail { id, hostname, task, evidence, may_postpone });
            }
        }
        for ((asker, serial), queue) in std::mem::take(&mut self.questions) {
            let held = self.workers.get(&asker).and_then(|worker| worker.records.get(&serial));
            if let Some(Task::Late(late)) = held.map(|held| &held.record.task) {
                decisions.push(Decision::Answer { queue, serial, answer: self.answer(&asker, late) });
            }
        }
        decisions
    }

    /// A verdict was carried out, or has to be tried again.
    pub(super) fn judged(&mut self, id: &RecordId, is_done: bool, now: Instant) {
        self.verdicts = self.verdicts.saturating_sub(1);
        if is_done {
            self.remove(id);
        } else if let Some(held) =
            self.workers.get_mut(&id.0).and_then(|worker| worker.records.get_mut(&id.1))
        {
            held.verdict_at = Some(now + RETRY_PAUSE * (1 << held.attempts.min(6)));
            held.attempts += 1;
        }
    }

    /// Forgets what is of no use any more. `wall` is in seconds since 1970.
    pub(super) fn expire(&mut self, now: Instant, wall: u64) {
        let mut expired = Vec::new();
        for (name, worker) in &self.workers {
            let old = worker.records.iter().filter(|(_, held)| worker.has_expired(held, wall));
            expired.extend(old.map(|(serial, _)| (name.clone(), *serial)));
        }
        expired.iter().for_each(|id| self.remove(id));
        for worker in self.workers.values_mut().filter(|worker| now - worker.heard >= HEARTBEAT_KEPT) {
            if worker.records.values().all(|held| held.record.state != State::Open) {
                self.settled.extend(worker.heartbeat_tag.take());
            }
        }
        self.workers.retain(|_, worker| !worker.records.is_empty() || now - worker.heard < REMEMBERED);
    }

    /// What other workers' records say about a late call: it has finished, it still runs, or how many workers have died
    /// with it. This changes nothing, because the next judge answers the same questions again.
    fn answer(&self, asker: &str, asked: &Late) -> Answer {
        let (mut deaths, mut is_running, mut first_deaths) = (0, false, 0);
        // Whether some worker explains the redelivery without a death, as by having given the message back.
        let is_returned = self.workers.values().any(|worker| worker.has_returned(&asked.call));
        let records = self.workers.values().flat_map(|worker| worker.records.values());
        // No death counts that came before the last run with a checkpoint.
        let checkpoints = records.filter_map(|Held { record, .. }| match &record.task {
            Task::Late(late) if late.has_advanced && late.call == asked.call => Some(record.written),
            _ => None,
        });
        let advanced = checkpoints.max().unwrap_or(0);
        for (_, worker) in self.workers.iter().filter(|(name, _)| *name != asker) {
            for Held { record, .. } in worker.records.values() {
                let Task::Late(late) = &record.task else { continue };
                match record.state {
                    _ if late.call != asked.call => {}
                    // Only the same message counts as finished. An equal call in another message has to run.
                    State::Finished if late.message.is_some() && late.message == asked.message => {
                        return Answer::Finished;
                    }
                    State::Finished => {}
                    // The record's `lost_after` says for how long others wait for its silent worker.
                    State::Open if worker.may_live(record) => {
                        is_running |=
                            record.lost_after.is_none_or(|wait| worker.silence < Duration::from_millis(wait));
                    }
                    // A kill during a shutdown is not the task's fault.
                    State::Open if worker.is_draining() => {}
                    _ if record.written < advanced => {}
                    // A record's `deaths` are those before its run, so a dead worker's record stands for one more. But
                    // if a live worker has returned the message, the next one has mistaken that redelivery for a death.
                    // Such records count as one death each.
                    State::Open | State::Abandoned if is_returned && late.deaths <= 1 => first_deaths += 1,
                    State::Open | State::Abandoned => deaths = deaths.max(late.deaths.saturating_add(1)),
                }
            }
        }
        if is_running { Answer::Running } else { Answer::Deaths(deaths.max(first_deaths)) }
    }

    fn has_room(&self) -> bool {
        self.bytes + self.workers.len() * OVERHEAD < MAX_BYTES
    }

    /// Ends the silence of a worker. `None` if it is new, and there is no room for it.
    fn hear(&mut self, name: &str, now: Instant) -> Option<&mut Worker> {
        if !self.workers.contains_key(name) && !self.has_room() {
            return None;
        }
        let worker = self.workers.entry(name.to_owned()).or_insert_with(|| Worker::new(now));
        (worker.heard, worker.silence, worker.counted) = (now, Duration::ZERO, now);
        (worker.is_gone, worker.was_cut_off, worker.was_refused) = (false, false, false);
        Some(worker)
    }

    fn remove(&mut self, (name, serial): &RecordId) {
        if let Some(held) = self.workers.get_mut(name).and_then(|worker| worker.records.remove(serial)) {
            self.bytes -= size(&held.record);
            self.settled.push(held.tag);
        }
    }
}

fn size(record: &Record) -> usize {
    match &record.task {
        Task::Early(task) => OVERHEAD + task.envelope.len(),
        Task::Late(_) => OVERHEAD,
        Task::Returned(calls) => {
            OVERHEAD + calls.iter().map(|call| size_of::<String>() + call.len()).sum::<usize>()
        }
    }
}
