//! No task runs more often than its acknowledgement allows.

use std::collections::BTreeMap;

use super::{AFTERMATH, COVERED, Judge, LOST_AFTER, RECONNECT, Rule, Violation};
use crate::chaos::history::{NEVER, Run, Span};
use crate::chaos::plan::{Deployment, Fault, Kind, Target};

/// The seconds before its fault whose acknowledgements a broker may forget.
const FORGOTTEN: f64 = 10.0;
/// The seconds in which an acknowledgement reaches the broker of a busy machine.
const IN_FLIGHT: f64 = 0.25;
/// The seconds of a permit's lease.
const PERMIT: f64 = 10.0;

impl Judge<'_> {
    /// These are certain before a history is complete.
    pub fn repeats(&self) -> Vec<Violation> {
        let (mut found, mut caught) = (Vec::new(), BTreeMap::new());
        let mut is_unavoidable = |call: usize, run: &Run| {
            self.break_at_start(call, run).is_some_and(|fault| {
                let count = caught.entry((run.life, fault)).and_modify(|count| *count += 1).or_insert(1);
                *count <= self.starts_without_broker(run.life)
            })
        };
        for (&call, runs) in &self.history.runs {
            for (at, second) in runs.iter().enumerate() {
                let Some(first) = runs[..at].iter().rfind(|run| run.attempt == second.attempt) else {
                    continue;
                };
                let are_tested = self.is_tested(first.life) && self.is_tested(second.life);
                if are_tested && !self.may_be_sent_twice(call, second.attempt) {
                    let is_listed = [first, second].iter().any(|run| self.was_silent(run, LOST_AFTER))
                        || self.may_be_a_copy(call, first);
                    let rule = self.repeat(call, first, second).filter(|rule| {
                        *rule == Rule::Repeated
                            || !(is_unavoidable(call, first)
                                || self.is_held_up(second) && is_unavoidable(call, second))
                    });
                    found.extend(rule.map(|rule| Violation { is_listed, ..rule.of(call) }));
                }
            }
        }
        found
    }

    /// How many starts a break can catch. On a cluster a worker has Celery's prefetch count, and starts those tasks as
    /// Celery does until it notices the break.
    fn starts_without_broker(&self, life: usize) -> usize {
        let Deployment { workers, broker, settings, .. } = self.deployment;
        let multiplier = settings["worker_prefetch_multiplier"].as_u64().unwrap_or(4) as usize;
        let each = if *broker == "rabbitmq-cluster" { multiplier } else { 1 };
        workers[self.history.lives[life].worker].concurrency * each
    }

    /// Whether another worker of its quorum queue has failed just before its start, and so while it passed the task on.
    fn may_be_a_copy(&self, call: usize, run: &Run) -> bool {
        let Deployment { calls, workers, broker, has_quorum_queues, .. } = self.deployment;
        let has_hit_sender = |(fault, span): &(Fault, Span)| {
            let (Target::Worker(worker) | Target::Connection(worker, _)) = fault.target else { return false };
            matches!(fault.kind, Kind::Kill | Kind::Cut | Kind::Drop)
                && worker != self.history.lives[run.life].worker
                && workers[worker].queues.contains(&calls[call].queue)
                && (run.start - span.0).abs() < IN_FLIGHT
        };
        *has_quorum_queues && *broker == "rabbitmq" && self.history.faults.iter().any(has_hit_sender)
    }

    /// Which fault of its worker has broken the connection before others could know of a start. No worker waits for an
    /// answer to an acknowledgement, and Celery's never tell others of a late task.
    fn break_at_start(&self, call: usize, run: &Run) -> Option<usize> {
        let Deployment { calls, broker, demands, .. } = self.deployment;
        if demands.is_strict || calls[call].is_late && !broker.starts_with("rabbitmq") {
            return None;
        }
        let unknown =
            Span(run.start - IN_FLIGHT, run.start + if calls[call].is_late { COVERED } else { IN_FLIGHT });
        self.outages_of(run.life).position(|(fault, outage)| match (fault.kind, fault.target) {
            (Kind::Drop, _) => outage.overlaps(unknown),
            (Kind::Cut, _) | (_, Target::Broker | Target::Node(_)) => {
                Span(outage.0, outage.1 - RECONNECT).overlaps(unknown)
            }
            // Heartbeats end a connection that stalls for so long.
            (Kind::Stall, _) if *broker == "rabbitmq-cluster" && !calls[call].is_late => {
                fault.seconds > LOST_AFTER && outage.overlaps(unknown)
            }
            _ => false,
        })
    }

    /// Whether a run may have begun during a silent drop, and waited for the result store until its end.
    fn is_held_up(&self, run: &Run) -> bool {
        self.outages_of(run.life)
            .any(|(fault, outage)| fault.kind == Kind::Drop && outage.overlaps(Span(run.start, run.start)))
    }

    /// An early task whose acknowledgement is rolled back starts again, with Celery's workers an hour later.
    pub(super) fn coming_repeats(&self) -> impl Iterator<Item = Violation> {
        let is_rolled_back = |run: &Run| {
            self.faults_of(run.life).any(|(fault, span)| {
                fault.kind == Kind::Rollback && span.overlaps(Span(run.start, run.start))
            })
        };
        let has_run = move |number: &usize| {
            let call = &self.deployment.calls[*number];
            let is_last =
                |run: &Run| run.attempt == call.retries && self.is_tested(run.life) && is_rolled_back(run);
            !call.is_late
                && self.history.runs_of(*number).iter().any(is_last)
                && !self.may_be_sent_twice(*number, call.retries)
        };
        self.history.left.iter().copied().filter(has_run).map(|call| Rule::EarlyTwice.of(call))
    }

    fn repeat(&self, number: usize, first: &Run, second: &Run) -> Option<Rule> {
        let (call, span) = (&self.deployment.calls[number], self.span(number, first));
        if !call.is_late {
            return Some(Rule::EarlyTwice);
        }
        if second.start < span.1 {
            let has_lost_permit =
                call.key.is_some() && [first, second].iter().any(|run| self.was_silent(run, PERMIT));
            return (!has_lost_permit).then_some(Rule::BesideItself);
        }
        let is_disturbed = self.outages_of(first.life).any(|(fault, outage)| {
            let is_of_broker = matches!(fault.target, Target::Broker | Target::Node(_));
            outage.overlaps(Span(span.0, span.1 + if is_of_broker { FORGOTTEN } else { AFTERMATH }))
        });
        // A worker cannot tell whether the new Redis has what the task has sent to the old one.
        let is_provisional = self.deployment.broker == "redis"
            && self.outages_of(first.life).any(|(fault, outage)| {
                matches!(fault.kind, Kind::Restart | Kind::Kill) && (outage.0 - span.1).abs() < AFTERMATH
            });
        let has_cause = first.paused < NEVER
            || self.is_cut_short(first)
            || is_provisional
            || is_disturbed && !self.deployment.demands.once;
        (!has_cause).then_some(Rule::Repeated)
    }

    /// A task sends its successor twice if it runs twice itself, or if the broker's confirmation is lost. Celery would
    /// run a late part of a chord again whose process dies as it sends the body.
    fn may_be_sent_twice(&self, call: usize, attempt: usize) -> bool {
        let calls = &self.deployment.calls;
        let is_body = attempt == 0 && calls[call].after.len() > 1;
        self.senders(call, attempt).into_iter().any(|(sender, run)| {
            let sending = Span(run.end, run.end + AFTERMATH);
            self.history.runs_of(sender).iter().filter(|other| other.attempt == run.attempt).count() > 1
                || self.outages_of(run.life).any(|(_, outage)| outage.overlaps(sending))
                || is_body && calls[sender].is_late && self.is_cut_short(run)
        })
    }

    /// A holder that is frozen beyond its lease loses its permit.
    pub(super) fn overlaps_of_keys(&self) -> Vec<Violation> {
        let mut found = Vec::new();
        for runs in self.runs_by_key().values() {
            for (at, (call, run)) in runs.iter().enumerate() {
                let is_beside = |(other, earlier): &(usize, &Run)| {
                    run.start < self.span(*other, earlier).1
                        && ![run, earlier].iter().any(|run| self.was_silent(run, PERMIT))
                };
                found.extend(runs[..at].iter().any(is_beside).then(|| Rule::OverLimit.of(*call)));
            }
        }
        found
    }

    /// In the order of their starts.
    pub(super) fn runs_by_key(&self) -> BTreeMap<usize, Vec<(usize, &Run)>> {
        let mut keys = BTreeMap::<_, Vec<_>>::new();
        for (&call, runs) in &self.history.runs {
            if let Some(key) = self.deployment.calls[call].key {
                keys.entry(key).or_default().extend(runs.iter().map(|run| (call, run)));
            }
        }
        keys.values_mut().for_each(|runs| runs.sort_by(|one, other| one.1.start.total_cmp(&other.1.start)));
        keys
    }
}
