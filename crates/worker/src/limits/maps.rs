//! `map`, `starmap` and `chunks` send one of Celery's own tasks, which calls a task of the app for each item.
//!
//! The items run one after another, so one permit of the called task's concurrency limit covers them all. Its other
//! limits apply to single calls, which the limit store never sees, so `offer.rs` fails a map of a task that has those.

use celeriac_limits::OBJECT;
use celeriac_protocol::outline::Part;

use super::offer::{NoOffer, with_arguments};
use crate::request::RequestInfo;
use crate::shared::Consumer;
use crate::task::MAPS;

/// Notes the limited task that a map calls. Returns `false` if that cannot be found out now.
pub(crate) async fn note_called(consumer: &Consumer, info: &RequestInfo) -> bool {
    if consumer.limiter.is_none() || !MAPS.contains(&&*info.headers.task) {
        return true;
    }
    match with_arguments(consumer, info, |args, kwargs| Ok(called(args, kwargs))).await {
        Ok(name) => {
            let task = name.and_then(|name| consumer.tasks.get(&name));
            if let Some(task) = task.filter(|task| task.task.has_limits()) {
                info.called.get_or_init(|| task);
            }
            true
        }
        // The map itself fails for such arguments.
        Err(NoOffer::Unfit(_)) => true,
        Err(NoOffer::NotNow) => false,
    }
}

fn called(args: Part<'_>, kwargs: Part<'_>) -> Option<String> {
    let signature = kwargs.get("task").or_else(|| args.at(0))?;
    // A pickled signature arrives as `{OBJECT: [type, hash, plain value]}`, and the plain value is its dict.
    let signature = signature.get(OBJECT).and_then(|object| object.at(2)).unwrap_or(signature);
    Some(signature.get("task")?.text()?.into_owned())
}
