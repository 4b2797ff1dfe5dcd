//! Limits how often the message of a task that kills its process is delivered (`celeriac_max_deliveries`).

use celeriac_worker::{ExecutorContext, Request, RequestInfo};

use super::settle;
use super::unfinished::Unfinished;
use crate::host::Action;

/// A delivery that ended with the death of its process.
pub(super) struct FatalDelivery {
    count: u32,
    reason: String,
    /// The limit is reached: the message does not come again.
    pub is_last: bool,
}

impl FatalDelivery {
    /// `None` if the task did not kill its process, if there is no limit, or if the message was acknowledged early, so that it
    /// does not come again.
    pub(super) fn of(info: &RequestInfo, why: &Unfinished, max_deliveries: Option<u32>) -> Option<Self> {
        let limit = max_deliveries.filter(|_| info.policy.acks_late)?;
        let reason = match why {
            Unfinished::Lost(text) => text.clone(),
            Unfinished::TimedOut(_) => "the task has exceeded its time limit".to_owned(),
            _ => return None,
        };
        let count = info.fatal_deliveries().saturating_add(1);
        let reason = format!("its process died at delivery {count} of {limit}: {reason}");
        Some(FatalDelivery { count, reason, is_last: count >= limit })
    }

    /// Whether the limit applies: this is the last delivery, or the main process has decided to requeue the message.
    pub(super) fn is_counted(&self, actions: &[Action]) -> bool {
        self.is_last || actions.contains(&Action::Reject { requeue: true })
    }

    /// Sends the events that the main process has decided on, and gives the message back with its count.
    pub(super) async fn settle(self, parts: &ExecutorContext, request: &mut Request, actions: Vec<Action>) {
        let events = actions.into_iter().filter(|action| matches!(action, Action::Event { .. })).collect();
        settle::act(parts, request, events);
        let reason = self.is_last.then_some(&*self.reason);
        request.give_back_counted(&parts.producer, self.count, reason).await;
    }
}
