//! Measures for how long a slot idles while a task of its queue could run.

use super::{Count, Judge};
use crate::chaos::history::{NEVER, Span};
use crate::chaos::plan::{Kept, RETRY_AFTER, Target};

impl Judge<'_> {
    /// In whole seconds. Outages do not count, nor the times in which another task has the call's key.
    pub(super) fn longest_wait(&self, counts: impl Fn(usize) -> bool) -> Count {
        let (Judge { deployment, history }, keys) = (self, self.runs_by_key());
        let lives = (0..history.lives.len()).filter(|life| self.is_tested(*life));
        let idle: Vec<_> =
            lives.flat_map(|life| self.idle_spans(life).map(move |span| (life, span))).collect();
        let mut longest = Count::default();
        for (number, wait) in self.waits().into_iter().filter(|(number, _)| counts(*number)) {
            let call = &deployment.calls[number];
            let outages = history.faults.iter().filter(|(fault, _)| {
                !fault.ends_a_process() && (call.result != Kept::Ignored || fault.target != Target::Store)
            });
            let holders = call.key.and_then(|key| keys.get(&key)).into_iter().flatten();
            let holders = holders.map(|(call, run)| self.span(*call, run));
            let serves =
                |life: usize| deployment.workers[history.lives[life].worker].queues.contains(&call.queue);
            for part in wait.without(outages.map(|(_, span)| *span).chain(holders)) {
                for (_, idle) in idle.iter().filter(|(life, _)| serves(*life)) {
                    let amount = Span(part.0.max(idle.0), part.1.min(idle.1)).seconds().ceil() as usize;
                    if amount > longest.amount {
                        longest = Count { amount, example: Some(number) };
                    }
                }
            }
        }
        longest
    }

    /// The times in which each call could have run. A strict scenario has a bound only for its own first runs.
    fn waits(&self) -> Vec<(usize, Span)> {
        let (is_strict, mut waits) = (self.deployment.demands.is_strict, Vec::new());
        for (&call, runs) in &self.history.runs {
            for (at, run) in runs.iter().enumerate().filter(|(_, run)| !is_strict || self.is_tested(run.life))
            {
                let from = match runs[..at].iter().rfind(|earlier| earlier.attempt == run.attempt) {
                    None => self.due(call, run.attempt),
                    Some(earlier) if earlier.end == NEVER && !is_strict => self.span(call, earlier).1,
                    Some(_) => continue,
                };
                waits.push((call, Span(from, run.start)));
            }
        }
        waits
    }

    /// The long times in which a worker has a free slot.
    fn idle_spans(&self, number: usize) -> impl Iterator<Item = Span> {
        let life = &self.history.lives[number];
        let spans = self.history.runs_on(number).map(|(call, run)| self.span(call, run));
        let mut changes: Vec<_> = spans.flat_map(|span| [(span.0, 1), (span.1, -1)]).collect();
        changes.sort_by(|one, other| one.0.total_cmp(&other.0));
        let (mut free, mut full) = (self.deployment.workers[life.worker].concurrency as i64, Vec::new());
        for pair in changes.windows(2) {
            free -= pair[0].1;
            full.extend((free <= 0).then_some(Span(pair[0].0, pair[1].0)));
        }
        Span(life.ready, life.stopped.min(life.ended))
            .without(full)
            .into_iter()
            .filter(|span| span.seconds() > 1.0)
    }

    /// From when an attempt can run.
    fn due(&self, number: usize, attempt: usize) -> f64 {
        let call = &self.deployment.calls[number];
        let sent = self.history.sent.get(&call.step).copied().unwrap_or(NEVER);
        let senders = self.senders(number, attempt).into_iter().map(|run| run.end);
        senders.fold(sent, f64::max) + if attempt == 0 { call.countdown } else { RETRY_AFTER }
    }
}
