//! The page Guarantees, as rules about a journal. Each exception names the fault that allows it.

use std::ops::RangeInclusive;

use super::journal::{Event, Stored};
use super::plan::{Call, Fault, Hit, LOST_AFTER, Outcome, Plan, SECOND, Time};

/// The time between two heartbeats in the log of recovery. Silence counts from the last one.
const HEARTBEAT: Time = 2 * SECOND;
/// How long a task in a burst may run without a record.
const RECORDING: Time = 15;
/// How soon after a fault a worker takes tasks again.
const RECONNECT: Time = 2 * SECOND;

/// Says which rules are broken.
pub fn broken(plan: &Plan, events: &[(Time, Event)]) -> Vec<String> {
    let play = Play::new(plan, events);
    let mut broken = Vec::new();
    for call in 0..plan.calls.len() {
        let rules = [(play.is_lost(call), "never ends"), (play.fails_wrongly(call), "fails wrongly")];
        broken.extend(rules.iter().filter(|rule| rule.0).map(|(_, what)| format!("call {call} {what}")));
    }
    for (index, run) in play.runs.iter().enumerate() {
        let earlier = &play.runs[..index];
        let beside = || earlier.iter().filter(|other| other.end > run.start);
        let previous = earlier.iter().rfind(|other| other.call == run.call && other.retries == run.retries);
        let rules = [
            (run.start < run.planned.sent + run.planned.countdown, "starts before its ETA"),
            (
                beside().filter(|other| other.process == run.process).count() >= play.slots(run.process),
                "has no slot",
            ),
            (beside().any(|other| other.shares_limit(run)), "exceeds its limit"),
            (play.is_before_its_turn(run), "starts before the step that sends it has ended"),
            (play.ignores_revoke(run), "starts on a worker that knows its revoke"),
            (play.has_lost_its_message(run), "starts after the broker has taken it back"),
            // The run whose acknowledgement is lost may be the later one to start.
            (
                previous.is_some_and(|first| {
                    !play.may_come_again(first)
                        && !play.has_missed_its_return(run)
                        && !play.is_disturbed(run.process, &(run.start - play.in_flight..=run.start))
                }),
                "runs twice without a fault",
            ),
            (previous.is_some_and(|first| play.is_needless(first, run)), "runs twice needlessly"),
        ];
        let describe = |(_, what): &(bool, &str)| format!("at {} call {} {what}", run.start, run.call);
        broken.extend(rules.iter().filter(|rule| rule.0).map(describe));
    }
    for now in play.times(Event::Backlog).filter(|now| play.has_idle_slot(*now)) {
        broken.push(format!("at {now} a slot is idle beside a backlog"));
    }
    broken
}

/// Whether nothing runs, and all calls have ended that have to.
pub fn is_over(plan: &Plan, events: &[(Time, Event)]) -> bool {
    let play = Play::new(plan, events);
    // A step may still be sending the next one.
    let is_sending =
        |run: &Run| plan.rest_of_chain(run.call).next().is_some() && play.results(run.call).next().is_none();
    play.runs.iter().all(|run| run.end < Time::MAX && !is_sending(run))
        && !(0..plan.calls.len()).any(|call| play.is_lost(call))
}

struct Play<'a> {
    plan: &'a Plan,
    events: &'a [(Time, Event)],
    runs: Vec<Run>,
    /// How long a few requests to the broker take, such as a retry and an acknowledgement.
    in_flight: Time,
}

struct Run {
    process: usize,
    call: usize,
    planned: Call,
    retries: u32,
    start: Time,
    /// Also by a kill.
    end: Time,
}

impl Run {
    fn shares_limit(&self, other: &Run) -> bool {
        self.planned.is_limited && other.planned.is_limited && self.planned.is_late == other.planned.is_late
    }
}

impl<'a> Play<'a> {
    fn new(plan: &'a Plan, events: &'a [(Time, Event)]) -> Self {
        let mut runs = Vec::new();
        for &(at, event) in events {
            match event {
                Event::Started { process, call, retries, .. } => {
                    runs.push(Run {
                        process,
                        call,
                        planned: plan.calls[call],
                        retries,
                        start: at,
                        end: Time::MAX,
                    });
                }
                Event::Ended { run } => runs[run].end = at,
                Event::Hit { process, hit: Hit::Kill } => {
                    runs.iter_mut()
                        .filter(|run| run.process == process)
                        .for_each(|run| run.end = run.end.min(at));
                }
                _ => {}
            }
        }
        Play { plan, events, runs, in_flight: 20 + 10 * plan.latency }
    }

    fn is_lost(&self, call: usize) -> bool {
        self.results(call).next().is_none()
            && self.is_due(call)
            && !self.is_forgotten(call)
            && !self.has_died_unnoticed(call)
    }

    /// A step is sent before the success of the one before it is stored.
    fn is_due(&self, call: usize) -> bool {
        let has_succeeded = |step| self.results(step).any(|(_, result)| result == Stored::Success);
        self.plan.calls[call].after.is_none_or(has_succeeded)
    }

    fn is_before_its_turn(&self, run: &Run) -> bool {
        run.planned.after.is_some_and(|step| !self.runs_of(step).any(|earlier| earlier.end <= run.start))
    }

    /// Without mingle, only a worker that is connected at the time hears of a revoke.
    fn ignores_revoke(&self, run: &Run) -> bool {
        self.times(Event::Revoked { call: run.call }).any(|revoked| {
            let is_up = self.events.iter().any(|&(at, event)| {
                at + SECOND < revoked
                    && matches!(event, Event::Spawned { process, .. } if process == run.process)
            });
            let around = revoked.saturating_sub(RECONNECT + self.longest_fault())..=revoked + self.in_flight;
            // One that has started during an outage is not connected yet.
            let has_waited = self.is_broker_down(revoked.saturating_sub(SECOND))
                || self.is_broker_down(revoked.saturating_sub(RECONNECT));
            revoked + self.in_flight < run.start
                && is_up
                && !has_waited
                && !self.is_disturbed(run.process, &around)
        })
    }

    fn longest_fault(&self) -> Time {
        self.plan.faults.iter().map(|(_, fault)| fault.length()).max().unwrap_or(0)
    }

    /// A broker loses the calls that have not started, except the countdowns that a worker has.
    fn is_forgotten(&self, call: usize) -> bool {
        let Some(loss) = self.times(Event::BrokerForgot).last() else { return false };
        let planned = self.plan.calls[call];
        let is_held = (planned.sent + self.in_flight..planned.sent + planned.countdown).contains(&loss)
            && loss + self.in_flight < planned.sent + planned.countdown
            && self.events.iter().any(|&(at, event)| {
                at < loss && matches!(event, Event::Delivered { call: other, .. } if other == call)
            });
        let has_started =
            self.runs_of(call).any(|run| run.retries > 0 || planned.outcome != Outcome::RetriesOnce);
        let is_safe = self.plan.faults.len() == 1 && (is_held || has_started);
        let is_sent = |&(at, event): &(Time, Event)| {
            at <= loss
                && matches!(event, Event::Sent { call: other } | Event::Published { call: other, .. } if other == call)
        };
        !is_safe && self.events.iter().any(is_sent)
    }

    /// An early task ends with its process. It fails only if the log has its record, and the broker has not restarted.
    fn has_died_unnoticed(&self, call: usize) -> bool {
        if self.plan.calls[call].is_late {
            return false;
        }
        let is_log_whole = self.has_only(|fault| {
            !matches!(
                fault,
                Fault::Worker(_, Hit::Cut | Hit::Stall(_))
                    | Fault::BrokerStalls(_)
                    | Fault::BrokerRestarts(_)
                    | Fault::BrokerForgets
            )
        });
        self.hits().filter(|(.., hit)| *hit == Hit::Kill).any(|(killed, process, _)| {
            let last = self.runs_of(call).filter(|run| run.process == process).last();
            let is_recorded =
                last.is_some_and(|run| run.start + RECORDING + self.in_flight < killed && run.end == killed);
            // A task is acknowledged a moment before its code starts.
            let has_had_it = self.plan.calls[call].is_limited
                || self.times(Event::Delivered { process, call }).next().is_some();
            let has_slot = self.runs.iter().filter(|run| run.process == process && run.end == killed).count()
                < self.slots(process);
            let has_begun = last.is_some() || has_had_it && has_slot;
            has_begun && !(is_recorded && is_log_whole)
        })
    }

    fn fails_wrongly(&self, call: usize) -> bool {
        self.results(call).any(|(at, result)| match result {
            Stored::Success | Stored::OwnFailure => false,
            Stored::Revoked => {
                !self.is_or_follows(call, |step| self.times(Event::Revoked { call: step }).next().is_some())
            }
            // The steps after a failure never run, and get its state.
            _ if self.runs_of(call).next().is_none() && self.follows_failure(call) => false,
            Stored::WorkerLost => {
                self.plan.calls[call].is_late
                    || !self.runs_of(call).any(|run| self.counts_as_dead(run.process, at))
                        && !self.has_died_before_its_code(call, at)
            }
            // As in Celery, a task fails if the broker does not take what it sends.
            Stored::Unsent => !self.is_broker_down(at),
            Stored::OtherFailure => true,
        })
    }

    /// A task is acknowledged a moment before its code starts. Nothing but a verdict ends it after a kill in between.
    fn has_died_before_its_code(&self, call: usize, now: Time) -> bool {
        self.hits().filter(|(at, _, hit)| *hit == Hit::Kill && *at <= now).any(|(killed, process, _)| {
            let has_had_it = self.plan.calls[call].is_limited
                || self.times(Event::Delivered { process, call }).next().is_some();
            has_had_it && self.runs_of(call).all(|run| run.start <= killed)
        })
    }

    fn is_or_follows(&self, call: usize, is_meant: impl Fn(usize) -> bool) -> bool {
        std::iter::successors(Some(call), |step| self.plan.calls[*step].after).any(is_meant)
    }

    fn follows_failure(&self, call: usize) -> bool {
        let has_failed = |step| self.results(step).any(|(_, result)| result != Stored::Success);
        self.plan.calls[call].after.is_some_and(|before| self.is_or_follows(before, has_failed))
    }

    fn is_broker_down(&self, now: Time) -> bool {
        self.plan.faults.iter().any(|&(start, fault)| match fault {
            Fault::BrokerRestarts(length) => (start..start + length + self.in_flight).contains(&now),
            _ => false,
        })
    }

    /// A stall of the whole broker is no silence.
    fn counts_as_dead(&self, process: usize, now: Time) -> bool {
        let mut silence = HEARTBEAT;
        for (at, _, hit) in self.hits().filter(|(at, other, _)| *other == process && *at <= now) {
            match hit {
                Hit::Kill => return true,
                Hit::Stall(length) if !self.plan.faults.contains(&(at, Fault::BrokerStalls(length))) => {
                    silence += length.min(now - at);
                }
                _ => {}
            }
        }
        silence + self.in_flight >= LOST_AFTER
    }

    fn has_lost_its_message(&self, run: &Run) -> bool {
        let last = |event| self.times(event).filter(|at| *at <= run.start).last();
        !run.planned.is_limited
            && last(Event::TimedOut { process: run.process }) > last(Event::Resumed { process: run.process })
    }

    /// Whether a fault may have kept the acknowledgement of this run from the broker, or doubled its message.
    fn may_come_again(&self, run: &Run) -> bool {
        let acknowledged = if run.planned.is_late { self.stored(run) } else { run.start };
        let unsettled =
            run.start.saturating_sub(self.in_flight)..=acknowledged.saturating_add(self.in_flight);
        self.is_disturbed(run.process, &unsettled) || self.is_sent_twice(run)
    }

    /// The broker has taken its worker's messages back, and has then lost its data with all signs of that.
    fn has_missed_its_return(&self, run: &Run) -> bool {
        let was_taken_back = |loss| {
            self.times(Event::TimedOut { process: run.process }).any(|at| at < loss)
                && self.is_disturbed(run.process, &(loss - 1..=loss - 1))
        };
        self.times(Event::BrokerForgot).any(|loss| loss < run.start && was_taken_back(loss))
    }

    /// When its result can be stored.
    fn stored(&self, run: &Run) -> Time {
        let outages = self.plan.faults.iter().filter_map(|&(start, fault)| match fault {
            Fault::StoreIsAway(length) if start <= run.end.saturating_add(self.in_flight) => {
                Some(start + length + RECONNECT)
            }
            _ => None,
        });
        outages.fold(run.end, Time::max)
    }

    /// Each run sends its retry or its next step, and sends that again if a fault takes the confirmation.
    fn is_sent_twice(&self, sent: &Run) -> bool {
        let is_sender = |run: &&Run| {
            run.call == sent.call && run.retries < sent.retries || Some(run.call) == sent.planned.after
        };
        let senders = || self.runs.iter().filter(is_sender);
        senders().count() > 1
            || senders().any(|run| self.is_disturbed(run.process, &(run.end..=sent.start + self.in_flight)))
    }

    /// A worker knows its own successes. It learns of another's long late task from the judge, if that can be reached.
    fn is_needless(&self, first: &Run, second: &Run) -> bool {
        let is_doubtful =
            self.is_sent_twice(first) || self.results(first.call).any(|(_, result)| result == Stored::Unsent);
        if first.planned.outcome != Outcome::Succeeds || is_doubtful {
            return false;
        }
        let is_known = match self.plan.faults[..] {
            [(cut, Fault::Worker(_, Hit::Cut))] => {
                first.planned.is_late
                    && first.start + SECOND + self.in_flight < cut
                    && cut + self.in_flight < first.end
            }
            _ => false,
        };
        first.process == second.process || is_known
    }

    /// Whether a worker has left a slot unused between two looks that have found a backlog.
    fn has_idle_slot(&self, now: Time) -> bool {
        let since = now - SECOND;
        let is_calm =
            self.plan.faults.iter().all(|(at, fault)| now < *at || at + fault.length() + RECONNECT < since);
        let is_idle = |&(spawned, event): &(Time, Event)| {
            let Event::Spawned { process, slots } = event else { return false };
            let has_left = self.hits().any(|(at, other, hit)| {
                at <= now && other == process && matches!(hit, Hit::Kill | Hit::Shutdown)
            });
            let used =
                self.runs.iter().filter(|run| run.process == process && run.start <= now && since <= run.end);
            spawned + SECOND <= since && !has_left && used.count() < slots
        };
        is_calm && self.times(Event::Backlog).any(|at| at == since) && self.events.iter().any(is_idle)
    }

    fn is_disturbed(&self, process: usize, time: &RangeInclusive<Time>) -> bool {
        self.hits().filter(|(_, other, _)| *other == process).any(|(at, _, hit)| match hit {
            Hit::Cut | Hit::Kill => time.contains(&at),
            Hit::Stall(length) => at <= *time.end() && *time.start() <= at + length,
            Hit::Shutdown => false,
        })
    }

    fn has_only(&self, is_allowed: impl Fn(Fault) -> bool) -> bool {
        self.plan.faults.iter().all(|(_, fault)| is_allowed(*fault))
    }

    fn runs_of(&self, call: usize) -> impl Iterator<Item = &Run> {
        self.runs.iter().filter(move |run| run.call == call)
    }

    fn times(&self, wanted: Event) -> impl Iterator<Item = Time> {
        self.events.iter().filter(move |(_, event)| *event == wanted).map(|(at, _)| *at)
    }

    fn hits(&self) -> impl Iterator<Item = (Time, usize, Hit)> {
        self.events.iter().filter_map(|&(at, event)| match event {
            Event::Hit { process, hit } => Some((at, process, hit)),
            _ => None,
        })
    }

    fn results(&self, wanted: usize) -> impl Iterator<Item = (Time, Stored)> {
        self.events.iter().filter_map(move |&(at, event)| match event {
            Event::Stored { call, result } if call == wanted => Some((at, result)),
            _ => None,
        })
    }

    fn slots(&self, wanted: usize) -> usize {
        let slots = self.events.iter().find_map(|&(_, event)| match event {
            Event::Spawned { process, slots } if process == wanted => Some(slots),
            _ => None,
        });
        slots.unwrap()
    }
}
