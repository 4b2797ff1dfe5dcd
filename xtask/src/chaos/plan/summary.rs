//! A deployment in a few lines, for `--list` and for reports.

use std::collections::BTreeMap;
use std::fmt;

use super::{Call, Deployment, Fault, Handoff, Kept, Step, Worker};

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} {:?} for {:.1} s", self.kind, self.target, self.seconds)
    }
}

impl fmt::Display for Deployment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Deployment { name, store, pool, delay, .. } = self;
        write!(f, "{name}: store {store:?}, pool {pool}, delay {delay} µs")?;
        self.coroutines.iter().try_for_each(|place| write!(f, ", coroutines {place:?}"))?;
        self.limits.iter().try_for_each(|limits| write!(f, ", limits in {limits:?}"))?;
        self.names.iter().try_for_each(|names| write!(f, ", names {names:?}"))?;
        self.visibility_timeout
            .iter()
            .try_for_each(|seconds| write!(f, ", visibility timeout {seconds} s"))?;
        let flags = [
            (self.broker == "rabbitmq-cluster", "three nodes"),
            (self.has_quorum_queues, "quorum queues"),
            (self.delivery_limit.is_some(), "a delivery limit"),
            (self.has_catch_all, "a receiver for all messages"),
            (self.has_cache, "a busy cache"),
            (self.has_pooler, "PgBouncer"),
            (self.has_two_hosts, "two hosts"),
            (self.fleeting_queue.is_some(), "an auto-delete queue"),
            (self.confirms, "confirms"),
            (!self.spares_store, "one network for broker and store"),
            (self.are_apart, "separate machines"),
            (self.are_strangers, "no mingle or gossip"),
            (self.are_quiet, "no heartbeat events"),
            (self.has_partial_code, "different code"),
            (self.second_app.is_some(), "a second app"),
        ];
        flags.iter().filter(|(is_set, _)| *is_set).try_for_each(|(_, flag)| write!(f, ", {flag}"))?;
        let mut values = self.policy.iter().chain([&self.settings]).filter(|value| !value.is_null());
        values.try_for_each(|value| write!(f, ", {value}"))?;
        for (number, Worker { program, concurrency, queues, joins }) in self.workers.iter().enumerate() {
            let when = if *joins { ", joins later" } else { "" };
            write!(f, "\n  worker {number}: {program:?}, {concurrency} slots, queues {queues:?}{when}")?;
        }
        for (number, Step { starts, faults, .. }) in self.steps.iter().enumerate() {
            let calls = self.calls.iter().filter(|call| call.step == number);
            write!(f, "\n  step {number}: {} calls", calls.clone().count())?;
            let mut counts = BTreeMap::new();
            calls.flat_map(traits).for_each(|name| *counts.entry(name).or_insert(0) += 1);
            counts.iter().try_for_each(|(name, count)| write!(f, ", {count} {name}"))?;
            faults.iter().try_for_each(|fault| write!(f, "; after {starts} starts {fault}"))?;
        }
        Ok(())
    }
}

fn traits(call: &Call) -> impl Iterator<Item = &'static str> {
    let all = [
        (call.is_late, "late"),
        (call.seconds >= 1.0, "long"),
        (call.countdown > 0.0, "countdowns"),
        (!call.after.is_empty(), "successors"),
        (call.retries > 0, "retry"),
        (call.handoff == Handoff::Callback, "callbacks"),
        (call.handoff == Handoff::Errback, "errbacks"),
        (call.handoff == Handoff::Replacement, "replaced"),
        (call.expires, "expire"),
        (call.is_revoked, "revoked"),
        (call.id_of.is_some(), "reused ids"),
        (call.items > 0, "resumable"),
        (call.result == Kept::Forgotten, "forgotten"),
        (call.hangs, "hang"),
        (call.sticks, "hang once"),
        (call.refuses, "poison"),
        (call.locks, "locks"),
    ];
    all.into_iter().filter_map(|(applies, name)| applies.then_some(name))
}
