//! Lets the late task of a dead worker wait for the visibility timeout, although its message has returned early.
//!
//! Apps take locks that expire before that timeout, as Celery's cookbook does. A task that started sooner would meet
//! the lock of its killed run, end without its work, and be acknowledged. Every task that may have started waits,
//! because no worker can see such a lock, or whether a short run had begun.

use celeriac_broker::{ABANDONED_AT, Delivery};
use celeriac_protocol::EncodedBody;
use celeriac_protocol::codec::Accept;
use celeriac_protocol::outline::Outline;
use chrono::{DateTime, TimeDelta, Utc};

use crate::base::offload;
use crate::request::RequestInfo;
use crate::shared::Consumer;

/// For how long after its last sign of life a worker may have started a task.
const CLAIM: TimeDelta = TimeDelta::seconds(10);

/// Removes the header in which the broker says when the dead worker that held this message was last seen, and returns
/// that time. Neither the task nor a copy of its message should get the header.
pub(super) fn take_time(delivery: &mut Delivery) -> Option<DateTime<Utc>> {
    let seconds = delivery.redelivered.then(|| delivery.message.headers.remove(ABANDONED_AT))??;
    DateTime::from_timestamp(seconds.as_i64()?, 0)
}

/// The new ETA of a task whose worker was `last_seen` at this time, or `None` if the task need not wait.
///
/// A resumable task does not wait, nor does a part of a chord, because the work of all other parts waits for it.
pub(super) async fn restart_time(
    consumer: &Consumer,
    info: &RequestInfo,
    last_seen: DateTime<Utc>,
) -> Option<DateTime<Utc>> {
    if !info.policy.acks_late
        || consumer.app.policy.restarts_late_tasks
        || info.task.task.declared.is_resumable
    {
        return None;
    }
    let (headers, now) = (&info.headers, consumer.producer.now());
    let timeout = TimeDelta::from_std(consumer.broker.transport.redelivery_delay()).ok()?;
    let last_seen = last_seen.min(now);
    let time = last_seen.checked_add_signed(timeout).filter(|time| *time > now)?;
    let may_have_started = headers.eta.is_none_or(|eta| eta - last_seen <= CLAIM);
    // A run that may meet a lock is better than none.
    let would_expire = headers.expires.is_some_and(|expires| expires <= time);
    if !may_have_started || would_expire || is_part_of_chord(info, &consumer.settings.accept).await {
        return None;
    }
    let (label, seconds) = (info.label(), (time - now).num_seconds());
    tracing::info!(
        "Task {label} was held by a dead worker: it runs in {seconds} s, at the visibility timeout"
    );
    Some(headers.eta.map_or(time, |eta| eta.max(time)))
}

/// A member of a group whose body only Python can decode is assumed to be part of a chord.
async fn is_part_of_chord(info: &RequestInfo, accept: &Accept) -> bool {
    fn has_chord(body: &EncodedBody, accept: &Accept) -> bool {
        let Ok(outline) = Outline::new(body, accept) else { return true };
        outline.task().and_then(|[_, _, embed]| embed.get("chord")?.entries()).is_some()
    }
    info.headers.group.is_some() && offload::decode(&info.body, accept, has_chord).await
}
