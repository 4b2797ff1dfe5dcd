//! No slot idles while a task of its queue could run.

use super::{Judge, LOST_AFTER, Rule, Violation, ends_a_process};
use crate::chaos::history::{NEVER, Run, Span};
use crate::chaos::plan::{Kept, RETRY_AFTER, Store, Target};

/// The seconds beyond `celeriac_lost_after` in which a silent worker is found.
const NOTICED: f64 = 15.0;
/// The seconds after which RabbitMQ forwards a delayed message again, if a fault has interrupted that.
const FORWARDED: f64 = 185.0;

impl Judge<'_> {
    pub(super) fn idle_slots(&self) -> Vec<Violation> {
        let (Judge { deployment, history }, keys) = (self, self.runs_by_key());
        let lives = (0..history.lives.len()).filter(|life| self.is_tested(*life));
        let idle: Vec<_> =
            lives.flat_map(|life| self.idle_spans(life).map(move |span| (life, span))).collect();
        let mut found = Vec::new();
        for (&number, runs) in &history.runs {
            let call = &deployment.calls[number];
            let is_first =
                |(at, run): &(usize, &Run)| runs[..*at].iter().all(|one| one.attempt != run.attempt);
            for (_, run) in
                runs.iter().enumerate().filter(is_first).filter(|(_, run)| self.is_tested(run.life))
            {
                let due = self.due(number, run.attempt);
                let serves =
                    |life: usize| deployment.workers[history.lives[life].worker].queues.contains(&call.queue);
                let wasted = idle.iter().filter(|(life, _)| serves(*life));
                let wasted = wasted.map(|(_, span)| Span(span.0.max(due), span.1.min(run.start)));
                let mut wasted: Vec<_> = wasted.filter(|span| self.is_too_long(*span)).collect();
                let mut is_left_without = |spans: Vec<Span>| {
                    wasted = wasted.iter().flat_map(|span| span.without(spans.iter().copied())).collect();
                    wasted.iter().any(|span| self.is_too_long(*span))
                };
                let holders = call.key.and_then(|key| keys.get(&key)).into_iter().flatten();
                if is_left_without(self.hindrances(number, run.attempt))
                    && is_left_without(holders.map(|(call, run)| self.span(*call, run)).collect())
                {
                    let is_listed = !is_left_without(self.waits_for_dead_workers(number));
                    found.push(Violation { is_listed, ..Rule::IdleSlot.of(number) });
                }
            }
        }
        found
    }

    fn is_too_long(&self, span: Span) -> bool {
        span.seconds() > self.deployment.demands.idle
    }

    /// The long times in which a worker has a free slot.
    fn idle_spans(&self, number: usize) -> impl Iterator<Item = Span> {
        let life = &self.history.lives[number];
        let mut changes = Vec::new();
        for (&call, runs) in &self.history.runs {
            for span in runs.iter().filter(|run| run.life == number).map(|run| self.span(call, run)) {
                changes.extend([(span.0, 1), (span.1, -1)]);
            }
        }
        changes.sort_by(|one, other| one.0.total_cmp(&other.0));
        let (mut free, mut full) = (self.deployment.workers[life.worker].concurrency as i64, Vec::new());
        for pair in changes.windows(2) {
            free -= pair[0].1;
            full.extend((free <= 0).then_some(Span(pair[0].0, pair[1].0)));
        }
        Span(life.ready, life.stopped.min(life.ended))
            .without(full)
            .into_iter()
            .filter(|span| self.is_too_long(*span))
    }

    /// From when an attempt can run.
    fn due(&self, number: usize, attempt: usize) -> f64 {
        let call = &self.deployment.calls[number];
        let sent = self.history.sent.get(&call.step).copied().unwrap_or(NEVER);
        let senders = self.senders(number, attempt).into_iter().map(|(_, run)| run.end);
        senders.fold(sent, f64::max) + if attempt == 0 { call.countdown } else { RETRY_AFTER }
    }

    /// The faults during which a call may wait. One that ignores its result does not need the store.
    fn hindrances(&self, number: usize, attempt: usize) -> Vec<Span> {
        let call = &self.deployment.calls[number];
        let needs_store = call.result != Kept::Ignored;
        let (due, delay) =
            (self.due(number, attempt), if attempt == 0 { call.countdown } else { RETRY_AFTER });
        let is_polled = attempt == 0 && call.after.len() > 1 && self.deployment.store == Store::Sql;
        // `chord_unlock` waits in delayed messages from the chord's start on.
        let polled = self.history.sent.get(&call.step).copied().filter(|_| is_polled);
        let since = polled.or((delay > 0.0).then_some(due - delay));
        // A further fault in the time until RabbitMQ forwards it has that time begin anew.
        let mut delayed = since.filter(|_| self.deployment.has_quorum_queues).map(|since| Span(since, due));
        let faults = self.history.faults.iter().filter(|(fault, _)| !ends_a_process(fault));
        faults
            .filter(|(fault, _)| needs_store || fault.target != Target::Store)
            .map(|(fault, span)| match fault.target {
                Target::Broker | Target::Node(_) if delayed.is_some_and(|time| span.overlaps(time)) => {
                    *delayed.insert(Span(span.0, span.1 + FORWARDED + delay))
                }
                _ => *span,
            })
            .collect()
    }

    /// The times in which a call may be with a worker whose death nobody can see.
    fn waits_for_dead_workers(&self, call: usize) -> Vec<Span> {
        let deployment = self.deployment;
        let call = &deployment.calls[call];
        let is_behind_late = || {
            deployment.calls.iter().any(|other| other.is_late && other.key.is_some() && other.key == call.key)
        };
        let applies =
            deployment.are_apart && (deployment.broker == "redis" || call.is_late || is_behind_late());
        let dead = self.history.lives.iter().filter(|life| applies && life.is_killed);
        dead.map(|life| Span(life.ended, life.ended + LOST_AFTER + NOTICED)).collect()
    }
}
