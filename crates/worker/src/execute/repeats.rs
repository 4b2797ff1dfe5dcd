//! Asks the result store whether a task is revoked, or is a repeated step of a chain.
//!
//! **Revokes.** Workers forget them when all of them restart, but the store does not.
//!
//! **Chains.** A step sends the next one and then stores its result, so a second delivery could start the rest of the chain twice.
//! `Embed::chain` has the remaining steps, the next one last. A step with a `subtask_type` is a group, chord or chain.
//!
//! - If its result is stored, it is skipped.
//! - If not, its first run may still have sent the next step. So the second run marks the step that it sends, and a
//!   marked step stops as soon as its *twin*, the other copy, has succeeded.
//! - A broker that rolls back may lose the next step together with the acknowledgement. There, a step is skipped only if it
//!   has no callbacks, and the next step has a state.

use std::time::Duration;

use celeriac_protocol::{Embed, Map, State, TaskMeta, Value, repr};

use super::tracer::Tracer;
use crate::request::{Request, RequestInfo};

/// The header of a chain's step whose predecessor may have run twice.
const AGAIN: &str = "celeriac_again";
/// How long a task waits for the store. Without an answer, it runs.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Whether a task that has waited long, for its ETA or in a handover, is stored as revoked.
pub(super) async fn is_revoked(tracer: &Tracer, info: &RequestInfo) -> bool {
    // A task that ignores its result must not wait for the store, unless it is resumable and needs it anyway.
    let has_waited = (info.headers.eta.is_some() && !info.policy.ignore_result) || info.handovers() > 0;
    // Only a message with a random id has a `key`. The state under any other id may be that of an earlier call, and
    // counts only for a redelivery, with the cure that skips finished work (`skips_repeats`).
    // The copy of a crashed task does not count as one here, because its ETA is the worker's own.
    let trusts_state = info.key.is_some() || (info.origin.redelivered && tracer.app.policy.skips_repeats);
    let is_revoke = |meta: TaskMeta| {
        meta.state == State::Revoked && meta.exception().is_none_or(|reason| reason.text() != "expired")
    };
    has_waited && trusts_state && stored(tracer, &info.headers.id).await.is_some_and(is_revoke)
}

/// Whether this is a step of a chain that may have run before, and whose stored result would prove that. A part of a
/// chord is left out: it may not be counted yet, so it runs again.
pub(super) fn may_be_repeated(info: &RequestInfo, embed: &Embed) -> bool {
    let may_have_twin = (info.is_redelivered() && !embed.chain.is_empty()) || is_marked(info);
    may_have_twin && embed.chord.is_none() && info.key.is_some() && !info.policy.ignore_result
}

/// Whether the twin has succeeded. A success that has not sent the next step is that of an earlier call with this id.
pub(super) async fn has_succeeded(tracer: &Tracer, request: &Request, embed: &Embed) -> bool {
    let info = &request.info;
    let next = embed.chain.last().filter(|next| next.subtask_type.is_none());
    let next = next.and_then(|next| next.options.get("task_id")?.as_str());
    let may_have_lost_next = info.is_redelivered() && request.ack.may_roll_back();
    if may_have_lost_next && !(embed.callbacks.is_empty() && has_arrived(tracer, next).await) {
        return false;
    }
    stored(tracer, &info.headers.id).await.is_some_and(|TaskMeta { state, children, .. }| {
        // The children of a result name the tasks that it has sent. If the next id is unknown, any child counts.
        let has_sent =
            !children.is_empty() && repr::value(&children.into()).contains(next.unwrap_or_default());
        state == State::Success && (has_sent || embed.chain.is_empty())
    })
}

/// Marks the next step of a task that [may be repeated](may_be_repeated), or drops it if the twin has sent it.
pub(super) async fn continue_once(tracer: &Tracer, request: &Request, embed: &mut Embed) {
    let info = &request.info;
    if embed.chain.is_empty() || !(info.policy.acks_late || is_marked(info)) {
        return;
    }
    if has_succeeded(tracer, request, embed).await {
        embed.chain.clear();
    } else if let Some(next) = embed.chain.last_mut().filter(|next| next.subtask_type.is_none()) {
        let mut headers = match next.options.remove("headers") {
            Some(Value::Map(headers)) => headers,
            _ => Map::new(),
        };
        headers.insert(AGAIN, true);
        next.options.insert("headers", headers);
    }
}

/// Whether a worker has stored a state of this task.
async fn has_arrived(tracer: &Tracer, id: Option<&str>) -> bool {
    let Some(id) = id else { return false };
    let state = stored(tracer, id).await.map(|meta| meta.state);
    state.is_some_and(|state| state.is_ready() || matches!(state, State::Started | State::Retry))
}

fn is_marked(info: &RequestInfo) -> bool {
    info.headers.other.get(AGAIN).is_some()
}

async fn stored(tracer: &Tracer, id: &str) -> Option<TaskMeta> {
    // Boxed, so that the futures of all other tasks stay small.
    Box::pin(tokio::time::timeout(TIMEOUT, tracer.stored(id))).await.ok()?.ok()?
}
