//! Ends the tasks that do not run: revoked, unregistered and invalid ones, and those *dismissed* by their limits, such
//! as duplicates. Their results are stored in the background.

use std::time::Duration;

use celeriac_protocol::codec::Accept;
use celeriac_protocol::{Message, TaskError, repr};

use super::Receiver;
use crate::acks::AckHandle;
use crate::consume::unknown::Unknown;
use crate::execute::Dismissal;
use crate::failed::salvage;
use crate::observe::events::Observer;
use crate::request::revokes::Revocation;
use crate::request::{Origin, Request, log_invalid};

/// How long the result store may take at the end.
const END_TIMEOUT: Duration = Duration::from_secs(5);

impl Receiver {
    /// Discards an unknown task that is revoked, as a worker that has it would. Returns any other.
    pub(in crate::consume) fn unless_unknown_is_revoked(&mut self, task: Unknown) -> Option<Unknown> {
        let Some(revocation) = self.consumer.revokes.check(&task.info, self.consumer.producer.now()) else {
            return Some(task);
        };
        self.discard(task.into_request(&self.consumer), revocation);
        None
    }

    /// Fails an unregistered task, and rejects its message. `unrun` keeps a copy of such messages for operators.
    pub(in crate::consume) fn discard_unknown(&mut self, Unknown { info, mut ack, .. }: Unknown) {
        self.consumer.counters.unregistered.count();
        let (backend, unrun) = (self.consumer.pool.backend.clone(), self.consumer.unrun.clone());
        // The handle moves along, so the prefetch limit bounds the number of these tasks.
        self.discarding.spawn(async move {
            backend.unregistered(&info.message(), &info.origin).await;
            let exception = format!("NotRegistered({})", repr::value(&info.headers.task.as_str().into()));
            unrun.keep_request(&info, &exception, /* may_reject */ true).await;
            ack.refuse(/* requeue */ false);
        });
    }

    /// Logs and rejects a message that is no valid task. If its headers still name a task and an id, that task may also
    /// fail.
    pub(super) async fn discard_invalid(
        &mut self,
        message: Message,
        origin: Origin,
        mut ack: AckHandle,
        error: TaskError,
    ) {
        let consumer = &self.consumer;
        consumer.counters.invalid.count();
        log_invalid(&error, &origin, &message.body, consumer.pool.is_native);
        if let Some(observer) = consumer.observer.as_ref().filter(|observer| observer.minds_rejected()) {
            notify_rejected(&**observer, message.clone(), &origin, &error).await;
        }
        let (backend, unrun) = (consumer.pool.backend.clone(), consumer.unrun.clone());
        // `is_final` says that a rejection ends the task's workflow. With Celery it does not.
        let may_fail = unrun.is_final && trusts_senders(&consumer.settings.accept);
        self.discarding.spawn(async move {
            let ((message, is_named), reason) = (salvage(message), error.to_string());
            if is_named && may_fail {
                backend.invalid(&message, &origin, &reason).await;
            }
            let exception = format!("InvalidTaskError({})", repr::value(&reason.into()));
            unrun.keep(message, &origin, &exception, /* is_rejected */ true).await;
            ack.refuse(/* requeue */ false);
        });
    }

    /// The next worker may not know of a revoke, so a revoked request is not passed on.
    pub(in crate::consume) fn unless_revoked(&mut self, request: Box<Request>) -> Option<Box<Request>> {
        let Some(revocation) = self.consumer.revokes.check(&request.info, self.consumer.producer.now())
        else {
            return Some(request);
        };
        self.discard(request, revocation);
        None
    }

    /// The same for a request that the worker gives back as it stops, except that an expired one is passed on: the next
    /// worker sees the expiry in its message.
    pub(in crate::consume) fn unless_cancelled(&mut self, request: Box<Request>) -> Option<Box<Request>> {
        let is_cancelled =
            self.consumer.app.policy.keeps_revokes && self.consumer.revokes.find(&request.info).is_some();
        if is_cancelled { self.unless_revoked(request) } else { Some(request) }
    }

    pub(super) fn discard(&mut self, request: Box<Request>, revocation: Revocation) {
        self.announcer.log(&request.info);
        let backend = self.consumer.pool.backend.clone();
        self.discarding.spawn(async move { backend.discard(request, revocation).await });
    }

    /// Ends a request that its limits keep from running.
    pub(in crate::consume) async fn dismiss(&mut self, request: Box<Request>, why: Dismissal) {
        self.announcer.announce(&request.info, /* may_return */ false).await;
        let backend = self.consumer.pool.backend.clone();
        self.discarding.spawn(async move { backend.dismiss(request, why).await });
    }

    /// Forgets the discarded tasks that are done.
    pub(in crate::consume) fn reap(&mut self) {
        while self.discarding.try_join_next().is_some() {}
    }

    /// Waits until the discarded tasks are stored.
    pub(in crate::consume) async fn finish(&mut self) {
        let finished = async { while self.discarding.join_next().await.is_some() {} };
        if tokio::time::timeout(END_TIMEOUT, finished).await.is_err() {
            tracing::warn!(
                "The result store is not responding: revoked and unregistered tasks will be delivered again"
            );
        }
    }
}

/// Whether the app takes unsigned messages. Otherwise an invalid one must not change the result of any task.
/// A serializer of the app's own may sign, so only these count.
fn trusts_senders(accept: &Accept) -> bool {
    let unsigned = ["json", "x-msgpack", "x-yaml", "x-python-serialize"];
    unsigned.iter().any(|name| accept.names(&format!("application/{name}")))
}

/// Celery sends no signal for a body that it cannot decode (`celery/worker/consumer/consumer.py`).
async fn notify_rejected(observer: &dyn Observer, message: Message, origin: &Origin, error: &TaskError) {
    match error {
        TaskError::Unknown(_) => observer.rejected(message, origin, None).await,
        TaskError::Invalid(reason) => observer.rejected(message, origin, Some(reason.clone())).await,
        TaskError::Decode(_) => {}
    }
}
