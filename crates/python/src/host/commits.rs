//! Commits the ends for which a process of the app waits (`python/celeriac/guards/commits.py`). It asks by
//! `(token, facts, bytes, acknowledges, has_failed, may_have_sent)`, and gets a verdict with its detail.

use std::sync::Arc;

use celeriac_broker::commit::{Batch, End, Verdict};
use celeriac_protocol::Value;
use celeriac_worker::{Committer, Outbox};

use super::message::unsigned;

/// Finds the committer of the job with this token.
pub(crate) type FindCommitter = Box<dyn Fn(u64) -> Option<Arc<Committer>> + Send + Sync>;

/// Returns `None` for an invalid request.
pub(super) async fn answer(request: &Value, find: &FindCommitter, outbox: &Outbox) -> Option<Value> {
    let [token, Value::String(facts), Value::Bytes(bytes), acknowledges, has_failed, may_have_sent] =
        request.as_list()?
    else {
        return None;
    };
    let end = End {
        batch: Batch::from_list(facts, bytes.to_vec())?,
        acknowledges: acknowledges.is_true(),
        has_failed: has_failed.is_true(),
        may_have_sent: may_have_sent.is_true(),
    };
    let verdict = match find(unsigned(token)?) {
        Some(committer) => committer.commit_in_slot(outbox, &end).await,
        None => None, // a time limit or a revoke has settled the task
    };
    let (verdict, detail) = match verdict {
        Some(Ok(Verdict::Committed | Verdict::Repeated)) => ("committed", String::new()),
        Some(Ok(Verdict::Completes(chord))) => ("completes", chord),
        Some(Err(error)) => ("refused", error.to_string()),
        Some(Ok(Verdict::Unowned)) | None => ("dropped", String::new()),
    };
    Some(Value::List(vec![verdict.into(), detail.into()]))
}
