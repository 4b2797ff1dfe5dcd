//! What a producer does for a program's tests: it follows tokio's clock, and keeps what is sent and revoked.

use std::sync::Mutex;
use std::time::Duration;

use celeriac_broker::Address;
use celeriac_broker::lock::lock;
use celeriac_protocol::TaskMessage;
use chrono::{DateTime, Utc};
use futures_util::future::BoxFuture;
use tokio::time::Instant;

type Record = dyn Fn(&TaskMessage, &Address, DateTime<Utc>) -> BoxFuture<'static, ()> + Send + Sync;

pub(super) struct Testing {
    /// The same moment by the wall clock and by tokio's clock, which a test can pause and advance.
    epoch: (DateTime<Utc>, Instant),
    /// How far the test has moved this clock ahead of tokio's.
    skipped: Mutex<Duration>,
    record: Box<Record>,
    /// What the program has revoked. The worker of a test may start later.
    revoked: Mutex<Vec<String>>,
}

impl Testing {
    pub(super) fn new(record: Box<Record>) -> Self {
        let (skipped, revoked) = Default::default();
        Testing { epoch: (Utc::now(), Instant::now()), skipped, record, revoked }
    }

    pub(super) fn now(&self) -> DateTime<Utc> {
        self.epoch.0 + self.epoch.1.elapsed() + *lock(&self.skipped)
    }

    pub(super) fn skip(&self, time: Duration) {
        *lock(&self.skipped) += time;
    }

    pub(super) async fn record(&self, task: &TaskMessage, address: &Address) {
        (self.record)(task, address, self.now()).await;
    }

    /// Adds revoked ids, and returns all of them.
    pub(super) fn revoke(&self, more: &[String]) -> Vec<String> {
        let mut revoked = lock(&self.revoked);
        revoked.extend_from_slice(more);
        revoked.clone()
    }
}
