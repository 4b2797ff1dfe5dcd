//! Sends workflows: for a client, or in the place of a task.

use celeriac_broker::commit::Batch;
use celeriac_protocol::Signature;
use celeriac_worker::{Replacement, SendError, canvas};

use super::ending::Ending;
use super::plan::{Caller, Frozen};
use super::typed::{IntoWorkflow, Workflow};
use crate::input::CanStart;
use crate::{App, AsyncResult, GroupResult, TaskCall};

impl App {
    /// Sends the first tasks of a [`workflow`](crate::workflow), and returns when the broker has confirmed them. Workers
    /// send the others.
    ///
    /// Returns a [`GroupResult`] if the workflow ends with a group, and an [`AsyncResult`] otherwise. Its id is that of the
    /// workflow, by which [`revoke`](Self::revoke) cancels it.
    ///
    /// # Errors
    /// [`SendError::Results`] if it has a chord that the result store cannot count; nothing is sent then. After
    /// [`SendError::Broker`], some members of a group may have been sent.
    pub async fn start<W: IntoWorkflow>(
        &self,
        workflow: W,
    ) -> Result<<W::Ending as Ending>::Result<W::Item>, SendError>
    where
        W::Input: CanStart,
    {
        let (signature, announcements, results) =
            self.prepare_workflow(workflow, /* is_in_transaction */ false).await?;
        canvas::start(self.producer(), &**self.result_store(), signature).await?;
        // The workflow runs by now, so an error would make the caller start it twice.
        if !announcements.is_empty()
            && let Err(error) = self.transport().write(&announcements).await
        {
            tracing::warn!("The status of a workflow stays unknown until its last step is sent: {error}");
        }
        result_of::<W>(results)
    }

    /// Prepares a workflow for a caller's transaction. Returns its first tasks, the writes to the result store that have to
    /// commit with them, and the results of the final tasks.
    #[cfg(feature = "postgres")]
    pub(crate) async fn open_workflow<W: IntoWorkflow>(
        &self,
        workflow: W,
    ) -> Result<(Vec<(String, crate::Call)>, Batch, GroupResult<W::Item>), SendError> {
        use celeriac_broker::commit::{Collector, collecting};

        let (signature, mut writes, results) =
            self.prepare_workflow(workflow, /* is_in_transaction */ true).await?;
        // A store in another database writes at once.
        let collector = self.shared_database().map(|database| Collector::new(database.into()));
        let opening = canvas::first_calls(self.producer(), &**self.result_store(), signature);
        let calls = collecting(collector.clone(), opening).await?;
        writes.append(&collector.map(|collector| collector.take()).unwrap_or_default());
        Ok((calls, writes, results))
    }

    /// Gives the tasks of a workflow their ids, and prepares the result store for them. Returns the signature to send,
    /// the writes that announce it, and the results of the final tasks.
    async fn prepare_workflow<W: IntoWorkflow>(
        &self,
        workflow: W,
        is_in_transaction: bool,
    ) -> Result<(Signature, Batch, GroupResult<W::Item>), SendError> {
        let plan = workflow.into_workflow().plan?;
        let plan = if W::Ending::IS_SINGLE { plan.with_single_result() } else { plan };
        if plan.has_chord() {
            self.ensure_chords().await?;
        }
        let store = self.result_store();
        let reply_to = store.reply_to();
        let Frozen { steps, group, results, earlier } = plan.freeze(Caller {
            reply_to: reply_to.as_deref(),
            ignores_result: Some(&|task| self.ignores_result(task)),
            ancestors: self.ancestors(),
        });
        // A *lineage* has the ids of consecutive steps: `results` has one for each final task, and `earlier` the steps
        // before a final group. A store that receives replies must `expect` each result before the sending.
        for lineage in results.iter().chain([&*earlier]) {
            for step in lineage.stored_steps() {
                store.expect(&step.id).await?;
            }
        }
        let announcements = self.announcements(&results, is_in_transaction);
        let mut signature = canvas::chain(steps);
        if let Some(id) = group.as_ref().or_else(|| Some(&results.first()?.steps.last()?.id)) {
            canvas::stamp_workflow(&mut signature, id);
        }
        let results =
            results.into_iter().filter_map(|lineage| AsyncResult::of(lineage.into(), store.clone()));
        let results = GroupResult::new(group.unwrap_or_default(), results)
            .after(AsyncResult::of(earlier, store.clone()));
        Ok((signature, announcements, results))
    }
}

/// Converts the results of the final tasks to what `start` returns: the group itself, or its single result.
pub(crate) fn result_of<W: IntoWorkflow>(
    results: GroupResult<W::Item>,
) -> Result<<W::Ending as Ending>::Result<W::Item>, SendError> {
    W::Ending::result(results).ok_or_else(|| SendError::Encode("the workflow has no task".to_owned()))
}

impl<T, I: CanStart, E: Ending<Output<T> = R>, R> Replacement<R> for Workflow<T, I, E> {
    fn into_steps(self) -> Result<Vec<Signature>, SendError> {
        Ok(self.plan?.with_single_result().freeze(Caller::default()).steps)
    }
}

impl<T, I: CanStart> Replacement<T> for TaskCall<T, I> {
    fn into_steps(self) -> Result<Vec<Signature>, SendError> {
        self.into_workflow().into_steps()
    }
}
