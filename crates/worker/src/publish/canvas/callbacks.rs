//! Sends the callbacks, the next task of the chain and the errbacks of a task.

use celeriac_protocol::{Embed, Signature, Value};
use celeriac_results::Saved;

use super::send::SignatureSender;
use super::signatures::{continue_with, list};
use crate::base::log_target;
use crate::error::SendError;

/// Marks an errback that [`copy_for_celery`] has made.
const COPY: &str = "celeriac_copy";

/// Copies the errback of an outer chord for a chord in its header. Celery's worker needs the copy, because it never
/// fails the outer chord when the inner one fails. This worker does fail it, and so skips the copy.
pub fn copy_for_celery(errback: &Signature) -> Signature {
    let mut copy = errback.clone();
    copy.other.insert(COPY, true);
    copy
}

/// Sends the callbacks and the next task of the chain. Returns the children in the format of
/// `AsyncResult.as_tuple`, or an error if one of them can never be sent.
pub(crate) async fn after_success(
    sender: &SignatureSender<'_>,
    embed: &mut Embed,
    value: &Value,
) -> Result<Vec<Value>, SendError> {
    let (mut children, args) = (Vec::new(), std::slice::from_ref(value));
    for callback in std::mem::take(&mut embed.callbacks) {
        children.extend(sender.send(callback, args).await?);
    }
    // The chain stays in `embed`: if it cannot be sent, its tasks fail with this one.
    if let Some((next, later)) = embed.chain.split_last() {
        let (mut next, later) = (next.clone(), later.to_vec());
        // The later steps are still encoded. A plain task passes them on as they are, but a group, chain or chord reads
        // them.
        let later = if next.subtask_type.is_some() { Embed::unpack(later) } else { later };
        continue_with(&mut next.options, Some(list(later)));
        children.extend(sender.send(next, args).await?);
    }
    Ok(children.iter().map(|id| Saved::result(id)).collect())
}

/// Sends the errbacks, each with the id of the failed task.
pub(crate) async fn after_failure(sender: &SignatureSender<'_>, id: &str, errbacks: Vec<Signature>) {
    let args = [Value::from(id)];
    for errback in errbacks.into_iter().filter(|errback| errback.other.get(COPY).is_none()) {
        if let Err(error) = sender.send(errback, &args).await {
            tracing::error!(target: log_target::CALLBACKS, "{id}: cannot call an errback: {error}");
        }
    }
}
