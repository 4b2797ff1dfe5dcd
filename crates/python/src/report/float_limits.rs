//! Records which time limits are floats in the app, so that logs and errors print them exactly as Celery does.

use std::collections::HashMap;
use std::time::Duration;

use celeriac_protocol::Value;
use celeriac_worker::RequestInfo;

use super::error::ReportError;
use super::fields::Fields;

/// The time limits that are floats in Python, by task. Python shows them as `1.0`, but an `int` as `1`. A limit from
/// `--soft-time-limit 1` is a float, a task's `soft_time_limit=1` is not. The limits of a caller keep their type.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct FloatLimits {
    hard: HashMap<String, f64>,
    soft: HashMap<String, f64>,
}

impl FloatLimits {
    /// Reads the limits of all tasks. A task without a limit of its own has that of the worker.
    pub(super) fn read(tasks: &Fields<'_>, worker: &Fields<'_>) -> Result<Self, ReportError> {
        let floats = |limit: &str| -> Result<HashMap<String, f64>, ReportError> {
            let mut floats = HashMap::new();
            for (name, task) in tasks.parts() {
                let task = task?;
                let own = task.value(limit);
                if let Value::Float(float) = if own.is_true() { own } else { worker.value(limit) } {
                    floats.insert(name, *float);
                }
            }
            Ok(floats)
        };
        Ok(FloatLimits { hard: floats("time_limit")?, soft: floats("soft_time_limit")? })
    }

    /// The hard limit of a request as a Python number. It is a float if the caller has sent a float, or if the caller
    /// has sent no limit and the task's own is a float.
    pub(crate) fn hard(&self, info: &RequestInfo, limit: Duration) -> Value {
        let [is_float, _] = info.headers.float_limits;
        shown(
            limit,
            is_float || (info.headers.time_limit.is_none() && is_declared_float(&self.hard, info, limit)),
        )
    }

    /// The soft limit of a request, as Python shows it.
    pub(crate) fn soft(&self, info: &RequestInfo, limit: Duration) -> Value {
        let [_, is_float] = info.headers.float_limits;
        shown(
            limit,
            is_float
                || (info.headers.soft_time_limit.is_none() && is_declared_float(&self.soft, info, limit)),
        )
    }
}

/// Whether `limit` is still the float that the task has declared. Remote control may have changed it.
fn is_declared_float(floats: &HashMap<String, f64>, info: &RequestInfo, limit: Duration) -> bool {
    floats.get(&info.headers.task).is_some_and(|own| *own == limit.as_secs_f64())
}

fn shown(limit: Duration, is_float: bool) -> Value {
    if limit.subsec_nanos() == 0 && !is_float { limit.as_secs().into() } else { limit.as_secs_f64().into() }
}
