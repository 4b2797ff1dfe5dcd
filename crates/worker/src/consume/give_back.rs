//! Returns a task to its queue for another worker: as it came, or as a copy whose headers count its handovers or its
//! *deaths*, the deliveries that ended with the crash of a process.

use std::time::Duration;

use celeriac_broker::Session;
use celeriac_protocol::{Map, TaskHeaders, TaskMessage};

use crate::observe::events::Dispatcher;
use crate::publish::{Producer, Resend, resend};
use crate::request::{Outcome, Request, RequestInfo, with_deaths};

/// How long the broker may take for the copy of a task that is handed over.
const COPY_TIMEOUT: Duration = Duration::from_secs(10);
/// The same if its message has an expiry. Requeued as it came, the task could expire when it is half done.
const EXPIRING_COPY_TIMEOUT: Duration = Duration::from_secs(600);

impl Request {
    /// Lets a task that has stopped at a checkpoint continue on any worker.
    ///
    /// It goes as a copy, because brokers limit redeliveries. A limited task returns to its position in the limit store
    /// instead.
    pub async fn hand_over(&mut self, producer: &Producer, events: &Dispatcher) {
        let info = self.info.clone();
        info.progress.hand_over();
        tracing::info!("Task {} is handed over: it continues from its checkpoint", info.label());
        events.task("task-rejected", &info, |fields| {
            fields.insert("requeue", true);
            fields.insert("celeriac", Map::from_iter([("handover", true.into())]));
        });
        let has_copy = !info.progress.is_from_store() && send_continuation(producer, &info).await;
        let outcome = if has_copy { Outcome::HandedOver } else { Outcome::HandedOverWithoutCopy };
        self.end(outcome, events);
    }

    /// Returns the task to the end of its queue with this count of deaths. With a reason, it does not run again.
    pub async fn give_back_counted(&mut self, producer: &Producer, deliveries: u32, reason: Option<&str>) {
        self.give_back(producer, with_deaths(&self.info, deliveries, self.info.runs_alone(), reason)).await;
    }

    /// Asks the broker to requeue its message without the flag `redelivered` when the request is dropped, and with a
    /// header (`mark`) that says it was already logged as received. Returns false if the broker cannot do that.
    pub(super) fn keep_fresh(&mut self, session: &dyn Session) -> bool {
        let (Some(tag), Some(polling)) = (self.ack.tag(), session.polling()) else { return false };
        let is_fresh = polling.keep_fresh(tag, self.info.mark());
        if is_fresh {
            // The next delivery looks like a first one. It must not count as a second call, nor this drop as an end.
            self.listing.expect_again();
            self.forget();
        }
        is_fresh
    }

    /// Replaces its message by a copy with these headers, at the end of its queue.
    pub(super) async fn give_back(&mut self, producer: &Producer, headers: TaskHeaders) {
        let info = self.info.clone();
        let message = TaskMessage { headers, properties: info.properties.clone(), body: info.body.clone() };
        match resend(producer, Resend::Counted(&info.origin, &message)).await {
            Ok(()) => self.ack_for_copy(),
            Err(error) => {
                tracing::error!("Requeueing {} without its delivery count: {error}", info.label());
                self.refuse(/* requeue */ true);
            }
        }
    }
}

/// Returns whether the broker has confirmed the copy in time.
async fn send_continuation(producer: &Producer, info: &RequestInfo) -> bool {
    let limit = if info.headers.expires.is_some() { EXPIRING_COPY_TIMEOUT } else { COPY_TIMEOUT };
    let reason = match tokio::time::timeout(limit, resend(producer, Resend::Continuation(info))).await {
        Ok(Ok(())) => return true,
        Ok(Err(error)) => error.to_string(),
        Err(_) => "the broker does not answer".to_owned(),
    };
    tracing::warn!("Requeueing {} as it came: {reason}", info.label());
    false
}
