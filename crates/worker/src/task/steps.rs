//! What a resumable task calls.

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::context::Task;
use super::resume::{CheckpointError, Checkpoints, Each, Level, Pages};

/// For tasks with the option `resumable`. One that is not async runs these by `tokio::runtime::Handle::block_on`.
impl Task {
    /// Awaits the work, unless an earlier run has finished this step: `task.step("open", open(shop)).await??`.
    /// The inner error is that of the work.
    ///
    /// # Errors
    /// When the task has to stop, the name is taken, or the value cannot be stored.
    pub async fn step<T: Serialize + DeserializeOwned, E>(
        &self,
        name: &str,
        work: impl Future<Output = Result<T, E>>,
    ) -> Result<Result<T, E>, CheckpointError> {
        Level::top(self.checkpoints()?).step(name, work).await
    }

    /// The items that no earlier run has finished: `while let Some(order) = orders.next().await?? { … }`.
    ///
    /// `source` gets the key of the last finished item. It returns a page of the items after that one, in the order of
    /// their keys, and is called again until a page is empty.
    pub fn each<T, K, E, S, Page, F>(&self, name: &str, source: S, key: F) -> Each<'_, T, S, F>
    where
        S: FnMut(Option<K>) -> Page,
        Page: Future<Output = Result<Vec<T>, E>>,
        F: Fn(&T) -> K,
    {
        Each::new(self.checkpoints().map(Level::top), name, source, key)
    }

    /// The pages that no earlier run has finished: `while let Some(page) = pages.next().await?? { … }`.
    ///
    /// `source` returns the page for a token, and gets `None` at first. `token` reads the next token from a page. The loop
    /// ends after a page with `None` or an empty token, and not at a page without items.
    pub fn pages<P, K, E, S, Fetch, F>(&self, name: &str, source: S, token: F) -> Pages<'_, S, F>
    where
        S: FnMut(Option<K>) -> Fetch,
        Fetch: Future<Output = Result<P, E>>,
        F: Fn(&P) -> Option<K>,
    {
        Pages::new(self.checkpoints().map(Level::top), name, source, token)
    }

    /// Whether this run has stopped at a checkpoint, and another one continues the call. For clean-up code and middleware.
    pub fn is_handover(&self) -> bool {
        self.request().checkpoints.as_deref().is_some_and(Checkpoints::is_handover)
    }

    /// A text that is the same in all runs of this call, for a service that has to recognize a repeated step.
    ///
    /// # Errors
    /// When the task is not resumable.
    pub fn idempotency_key(&self, name: &str) -> Result<String, CheckpointError> {
        Ok(self.checkpoints()?.idempotency_key(name))
    }

    /// Discards the task's checkpoints, and stores no further ones in this run. Call it before a retry.
    ///
    /// # Errors
    /// When the task is not resumable, or the result store fails.
    pub async fn start_over(&self) -> Result<(), CheckpointError> {
        self.checkpoints()?.start_over().await
    }

    pub(crate) fn checkpoints(&self) -> Result<&Checkpoints, CheckpointError> {
        let lacks_option =
            || CheckpointError(format!("{} has steps, so it needs the option `resumable`", self.name()));
        self.request().checkpoints.as_deref().ok_or_else(lacks_option)
    }
}
