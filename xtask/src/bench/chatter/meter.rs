//! What a storm costs, from its beginning until the fleet has settled.

use super::log::now;
use super::profile::Profile;
use super::report::Row;
use super::server::overflows;
use super::swarm::{Counts, Swarm};

pub struct Meter {
    /// The time from which the fleet has to settle, in seconds since 1970.
    pub begun: f64,
    pub counts: Counts,
    pub profile: Profile,
    false_reports: Vec<usize>,
    first: Usage,
    /// The time and the usage when it has settled.
    last: Option<(f64, Usage)>,
}

#[derive(Clone, Copy)]
struct Usage {
    broker: f64,
    workers: f64,
    overflows: f64,
}

impl Usage {
    fn read(swarm: &Swarm<'_>) -> Self {
        Self { broker: swarm.server.cpu(), workers: swarm.cpu(), overflows: overflows() }
    }
}

impl Meter {
    pub fn start(swarm: &Swarm<'_>) -> Self {
        Self {
            profile: Profile::read(&swarm.server),
            counts: swarm.counts,
            false_reports: swarm.workers.iter().map(|worker| worker.false_reports).collect(),
            first: Usage::read(swarm),
            last: None,
            begun: now(),
        }
    }

    pub fn stop(&mut self, swarm: &Swarm<'_>, at: f64) {
        self.last = Some((at, Usage::read(swarm)));
    }

    pub fn resume(&mut self) {
        self.last = None;
    }

    /// Adds the figures to a row. A fleet that has not settled has them up to now.
    pub fn put(&self, swarm: &Swarm<'_>, row: &mut Row) {
        let (at, last) = self.last.unwrap_or_else(|| (f64::INFINITY, Usage::read(swarm)));
        let (before, after) = (self.counts, swarm.counts);
        let earlier = self.false_reports.iter().chain(std::iter::repeat(&0));
        let reported =
            swarm.workers.iter().zip(earlier).filter(|(one, earlier)| one.false_reports > **earlier);
        let ready = swarm.ready_at().unwrap_or(f64::INFINITY);
        if ready > self.begun {
            row.put("ready s", ready - self.begun);
        }
        row.put("settled s", at - self.begun);
        if after.losses > before.losses {
            row.put("told s", after.last_loss - self.begun);
        }
        row.put("wrongly lost", reported.count() as f64);
        row.put("takeovers", (after.takeovers - before.takeovers) as f64);
        row.put("reconnects", (after.disconnects - before.disconnects) as f64);
        row.put("broker CPU s", last.broker - self.first.broker);
        row.put("workers CPU s", last.workers - self.first.workers);
        row.put("overflows", last.overflows - self.first.overflows);
    }
}
