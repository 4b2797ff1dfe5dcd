//! Tracks whether a queue has a redrive policy, by which SQS moves a message to a dead-letter queue after some
//! deliveries, and whether the worker may change visibility. Both decide how messages are requeued or rejected.

use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use aws_sdk_sqs::types::QueueAttributeName::{RedrivePolicy, VisibilityTimeout};
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::error::RequestError;
use crate::queue::SqsQueue;

/// As in kombu, a new redrive policy is noticed within this time.
const MAX_AGE: Duration = Duration::from_secs(300);

pub(super) struct QueueRules {
    /// Whether the queue has a redrive policy, or its attributes are unknown.
    may_redrive: AtomicBool,
    /// False while SQS refuses `ChangeMessageVisibility`.
    may_change_visibility: AtomicBool,
    next_reading: Mutex<Instant>,
}

pub(super) struct Attributes {
    pub has_redrive_policy: bool,
    /// In seconds.
    pub visibility_timeout: u32,
}

impl QueueRules {
    pub(super) fn new() -> Self {
        QueueRules {
            may_redrive: true.into(),
            may_change_visibility: true.into(),
            next_reading: Instant::now().into(),
        }
    }

    pub(super) fn may_redrive(&self) -> bool {
        self.may_redrive.load(Relaxed)
    }

    pub(super) fn may_change_visibility(&self) -> bool {
        self.may_change_visibility.load(Relaxed)
    }

    /// Records whether SQS has allowed `ChangeMessageVisibility`, and returns whether that has changed.
    pub(super) fn allow_visibility(&self, is_allowed: bool) -> bool {
        self.may_change_visibility.swap(is_allowed, Relaxed) != is_allowed
    }

    pub(super) async fn read(&self, queue: &SqsQueue) -> Result<Attributes, RequestError> {
        *self.next_reading.lock().await = Instant::now() + MAX_AGE;
        let found = queue.attributes(&[RedrivePolicy, VisibilityTimeout]).await;
        let has_redrive_policy = found.as_ref().map_or(true, |found| found.contains_key(&RedrivePolicy));
        self.may_redrive.store(has_redrive_policy, Relaxed);
        let timeout = found?.get(&VisibilityTimeout).and_then(|seconds| seconds.parse().ok());
        Ok(Attributes {
            has_redrive_policy,
            visibility_timeout: timeout.unwrap_or(queue.options.visibility_timeout),
        })
    }

    /// Reads the attributes again if they are old.
    pub(super) async fn refresh(&self, queue: &SqsQueue) {
        if *self.next_reading.lock().await <= Instant::now() {
            let _ = self.read(queue).await;
        }
    }
}
