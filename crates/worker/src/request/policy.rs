//! The options that apply to one call: from its message, else from its task, else from the settings.

use std::time::Duration;

use celeriac_protocol::TaskHeaders;

use super::ending::AckMode;
use super::task_entry::TaskEntry;
use crate::settings::Settings;
use crate::task::TaskOptions;

#[derive(Debug, Clone)]
pub struct CallPolicy {
    /// Acknowledge after it has run instead of just before.
    pub acks_late: bool,
    /// With `acks_late`, acknowledge also when it failed or timed out.
    pub acks_on_failure_or_timeout: bool,
    /// `acks_late` is set only by `postpone_ack`, not by the app. Every outcome is acknowledged then.
    pub is_ack_postponed: bool,
    pub(crate) ignore_result: bool,
    pub(crate) store_errors: bool,
    pub(crate) track_started: bool,
    /// The hard time limit: the task is stopped.
    pub time_limit: Option<Duration>,
    /// The soft time limit: the task is notified.
    pub soft_time_limit: Option<Duration>,
}

impl CallPolicy {
    pub(crate) fn new(headers: &TaskHeaders, task: &TaskEntry, settings: &Settings) -> Self {
        let options: &TaskOptions = &task.task.options;
        let seconds = |limit: Option<f64>| limit.and_then(|limit| Duration::try_from_secs_f64(limit).ok());
        let ignore_result =
            headers.ignore_result || options.ignore_result.unwrap_or(settings.task_ignore_result);
        let store_errors =
            options.store_errors_even_if_ignored.unwrap_or(settings.task_store_errors_even_if_ignored);
        let (time_limit, soft_time_limit) = task.time_limits();
        CallPolicy {
            acks_late: options.acks_late.unwrap_or(settings.task_acks_late),
            acks_on_failure_or_timeout: options
                .acks_on_failure_or_timeout
                .unwrap_or(settings.task_acks_on_failure_or_timeout),
            is_ack_postponed: false,
            ignore_result,
            store_errors: !ignore_result || store_errors,
            track_started: options.track_started.unwrap_or(settings.task_track_started) && !ignore_result,
            time_limit: seconds(headers.time_limit).or(time_limit),
            soft_time_limit: seconds(headers.soft_time_limit).or(soft_time_limit),
        }
    }

    /// The shorter of its time limits, among the kinds that a pool enforces.
    pub fn first_limit(&self, has_soft: bool, has_hard: bool) -> Option<Duration> {
        let limits = [self.soft_time_limit.filter(|_| has_soft), self.time_limit.filter(|_| has_hard)];
        limits.into_iter().flatten().filter(|limit| !limit.is_zero()).min()
    }

    pub(super) fn ack_mode(&self) -> AckMode {
        match self {
            CallPolicy { acks_late: false, .. } => AckMode::Early,
            CallPolicy { is_ack_postponed: true, .. } => AckMode::Postponed,
            CallPolicy { acks_on_failure_or_timeout: true, .. } => AckMode::Late,
            CallPolicy { acks_on_failure_or_timeout: false, .. } => AckMode::LateUnlessFailed,
        }
    }

    /// Makes an early task acknowledge at its end, as Celery does in effect with a pool like `solo`: the task blocks
    /// the event loop that would send the acknowledgement (`celery/worker/consumer/consumer.py`, `call_soon`). So the
    /// task is delivered again if its worker dies.
    pub(crate) fn postpone_ack(&mut self) {
        if !self.acks_late {
            self.acks_late = true;
            self.acks_on_failure_or_timeout = true;
            self.is_ack_postponed = true;
        }
    }
}
