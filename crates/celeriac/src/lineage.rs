//! The tasks of a workflow that lead to one result.
//!
//! Celery's workers do not pass each failure on to the last step, so a client watches the other tasks too
//! (`celery/result.py`, `_maybe_reraise_parent_error`).

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use celeriac_protocol::result::Exception;
use celeriac_protocol::{State, TaskMeta};
use celeriac_results::ResultStore;
use futures_util::future::BoxFuture;
use tokio::sync::OnceCell;
use tokio::time::sleep;

/// How long a client waits for a chord before it reads the results of its header. Most chords never need that.
const HEADER_DELAY: Duration = Duration::from_secs(5);
/// How long a worker may take to fail a chord's body after the last part has ended. Then the client reports it.
const BODY_GRACE: Duration = Duration::from_secs(2);

/// Steps that run one after the other. The last one has the result.
#[derive(Debug, Default)]
pub(crate) struct Lineage {
    pub(crate) steps: Vec<StepIds>,
    /// For a member of a group, the steps before the group.
    pub(crate) earlier: Option<Arc<Lineage>>,
    /// The failure among the steps, once it is known. All members of a group share one search for it.
    failure: OnceCell<Option<Box<TaskMeta>>>,
}

/// A task, or the body of a chord with its header.
#[derive(Debug)]
pub(crate) struct StepIds {
    pub(crate) id: String,
    /// Whether the app has chosen the id.
    pub(crate) has_own_id: bool,
    /// The name of the task.
    pub(crate) task: String,
    pub(crate) is_ignored: bool,
    pub(crate) header: Vec<Lineage>,
}

impl Lineage {
    /// The ids of all its steps and their headers, without those of `earlier`.
    pub(crate) fn ids(&self) -> Vec<&str> {
        self.steps
            .iter()
            .flat_map(|step| step.header.iter().flat_map(Lineage::ids).chain([&*step.id]))
            .collect()
    }

    pub(crate) fn stored_steps(&self) -> impl Iterator<Item = &StepIds> {
        self.steps.iter().filter(|step| !step.is_ignored)
    }

    /// Waits for a failure that keeps the last step from running, and returns it. Without one, it never returns.
    pub(crate) async fn blocking_failure(&self, store: &dyn ResultStore) -> TaskMeta {
        if let Some(earlier) = &self.earlier
            && let Some(failure) = earlier.failure.get_or_init(|| first_failure(&earlier.steps, store)).await
        {
            return TaskMeta::clone(failure);
        }
        let Some((last, before)) = self.steps.split_last() else { return pending().await };
        match first_failure(before, store).await {
            Some(failure) => *failure,
            None => last.header_failure(store).await,
        }
    }
}

/// Waits for the steps in their order, and returns the first that does not succeed.
fn first_failure<'a>(
    steps: &'a [StepIds],
    store: &'a dyn ResultStore,
) -> BoxFuture<'a, Option<Box<TaskMeta>>> {
    Box::pin(async move {
        for step in steps.iter().filter(|step| !step.is_ignored) {
            let ended = tokio::select! {
                biased;
                ended = store.wait(&step.id) => ended,
                failure = step.header_failure(store) => Ok(failure),
            };
            // An error of the store is ignored here: the caller also waits for the final result, and gets the error
            // there.
            if let Some(failure) = ended.ok().filter(|meta| meta.state != State::Success) {
                return Some(Box::new(failure));
            }
        }
        None
    })
}

impl StepIds {
    /// Returns a `ChordError` once all members of the header have ended and one has failed, and otherwise never
    /// returns. Celery's worker does not count a member that is a failed chord itself, and so never fails the body.
    async fn header_failure(&self, store: &dyn ResultStore) -> TaskMeta {
        if self.header.is_empty() {
            return pending().await;
        }
        sleep(HEADER_DELAY).await;
        let mut first = None;
        for member in &self.header {
            let failure = first_failure(&member.steps, store).await;
            first = first.or(failure);
        }
        let Some(part) = first else { return pending().await };
        sleep(BODY_GRACE).await;
        let raised = part.exception().map(|exception| exception.repr()).unwrap_or_default();
        let text = format!("Dependency {} raised {raised}", part.id);
        TaskMeta::failure(&self.id, Exception::new("ChordError", "celery.exceptions", text), None)
    }
}
