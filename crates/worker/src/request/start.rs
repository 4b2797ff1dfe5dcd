//! What every executor does at the start of a task.

use chrono::{DateTime, Utc};

use super::Request;
use super::revokes::{Revocation, Revokes};
use crate::acks::Transit;
use crate::base::wall;
use crate::metrics::counters::{Counters, TaskState};

/// Whether a request that has got a slot may start.
#[derive(Debug)]
pub enum Start {
    Allowed,
    /// Another worker may have its message by now. The executor drops it, and the broker delivers it again.
    Unclaimed,
    /// It was revoked or has expired while it waited. The executor discards it.
    Revoked(Revocation),
}

impl Request {
    /// The last check before its start.
    pub fn check_start(&self, revokes: &Revokes, now: DateTime<Utc>) -> Start {
        if !self.may_start() {
            return Start::Unclaimed;
        }
        revokes.check(&self.info, now).map_or(Start::Allowed, Start::Revoked)
    }

    /// Whether it is this worker's to run: it is acknowledged, or no other worker can have its message.
    pub fn may_start(&self) -> bool {
        self.info.is_settled() || self.ack.is_claimed()
    }

    /// Gives it its committer, where there are such. That needs its delivery unsettled, so each way to start calls it.
    pub(crate) fn begin_run(&mut self) {
        if let (Some(committers), None) = (&self.listing.requests.committers, &self.committer) {
            self.committer = committers.begin(&self.info, &self.ack);
        }
    }

    /// Acknowledges an early task. Without `at_once`, that may wait for a batch.
    pub fn ack_early(&mut self, at_once: bool) {
        self.begin_run();
        if !self.info.policy.acks_late {
            if at_once { self.ack_now() } else { self.ack() }
        }
    }

    /// Acknowledges an early task, but only after the record of its start has been sent to the recovery log. So if the
    /// worker is killed, either the broker still has the message, or other workers know of the task.
    pub fn record_and_ack(&mut self) {
        self.begin_run();
        if self.info.policy.acks_late || self.info.is_settled() {
            return;
        }
        // `starts` lists the starts that await their records. It keeps the guard that delays the acknowledgement.
        let withheld = self.listing.requests.starts.withhold(&mut self.ack);
        self.ack_now();
        if let Some(withheld) = withheld {
            self.listing.requests.starts.add_waiting(&self.info, withheld);
        }
    }

    /// Whether its acknowledgement has been passed to the transport.
    pub(crate) fn has_ack_left(&self) -> bool {
        self.info.is_settled() && self.ack.probe().is_none_or(|ack| ack.transit() >= Transit::Sent)
    }

    /// Waits until its acknowledgement has been sent, but for at most a second after the record of its start was.
    pub fn until_ack_is_sent(&self) -> impl Future<Output = ()> + use<> {
        self.ack.until_sent()
    }

    /// Notes and counts that this process has started it.
    pub fn count_start(&self, pid: u32, counters: &Counters) {
        self.info.progress.start(wall::now(), pid);
        self.info.task.count_run();
        self.info.count(TaskState::Started, counters);
    }
}
