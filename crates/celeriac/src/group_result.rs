//! The results of several calls: all together, or each as it finishes.

mod save;

use std::fmt;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use celeriac_protocol::{State, Value};
use celeriac_worker::canvas::within_budget;
use futures_util::future::{BoxFuture, try_join_all};
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, Stream, StreamExt};
use serde::de::DeserializeOwned;

use crate::{AsyncResult, ResultError};

/// The results of several calls, in the order of the calls.
///
/// On Redis, one command reads all of them, and one subscription waits for those that are not ready.
///
/// ```
/// use celeriac::{App, GroupResult};
///
/// #[celeriac::task]
/// async fn square(x: i64) -> i64 {
///     x * x
/// }
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let url = "memory://group-result";
/// # let app = App::builder("hello").broker(url).result_backend(url).task(square).build()?;
/// # tokio::spawn(app.worker().run());
/// let mut results = Vec::new();
/// for x in 1..=3 {
///     results.push(app.send(square::new(x)).await?);
/// }
/// let group = GroupResult::new("squares", results);
/// assert_eq!(group.join().await?, [1, 4, 9]);
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct GroupResult<T = Value> {
    id: String,
    results: Vec<AsyncResult<T>>,
    /// For an empty group in a workflow: the step before it. `join` reports its failure, since no member can.
    before: Option<AsyncResult>,
}

impl<T> GroupResult<T> {
    /// Creates a group of these results. [`save`](Self::save) uses the id.
    pub fn new(id: impl Into<String>, results: impl IntoIterator<Item = AsyncResult<T>>) -> Self {
        GroupResult { id: id.into(), results: results.into_iter().collect(), before: None }
    }

    pub(crate) fn after(self, step: Option<AsyncResult>) -> Self {
        GroupResult { before: step.filter(|_| self.results.is_empty()), ..self }
    }

    /// The id of the group.
    pub fn id(&self) -> &str {
        &self.id
    }

    /// The result of each call.
    pub fn results(&self) -> &[AsyncResult<T>] {
        &self.results
    }

    /// The number of calls that have succeeded (`GroupResult.completed_count`).
    ///
    /// # Errors
    /// When the store cannot be read.
    pub async fn completed(&self) -> Result<usize, ResultError> {
        // `within_budget` makes a large group yield to other tokio tasks.
        let states = try_join_all(self.results.iter().map(AsyncResult::state).map(within_budget)).await?;
        Ok(states.iter().filter(|state| **state == State::Success).count())
    }
}

impl<T: DeserializeOwned> GroupResult<T> {
    /// Waits for the return values of all calls.
    ///
    /// # Errors
    /// The error of the first call that fails; see [`AsyncResult::get`].
    pub async fn join(&self) -> Result<Vec<T>, ResultError> {
        if let Some(before) = &self.before {
            match before.get().await {
                Ok(_) | Err(ResultError::Ignored) => {}
                Err(error) => return Err(error),
            }
        }
        try_join_all(self.results.iter().map(AsyncResult::get).map(within_budget)).await
    }

    /// The outcomes of the calls as they finish, each with its position in the group.
    ///
    /// ```no_run
    /// # async fn example(group: celeriac::GroupResult<i64>) {
    /// let mut finished = group.stream();
    /// while let Some((position, outcome)) = finished.next().await {
    ///     println!("{position}: {outcome:?}");
    /// }
    /// # }
    /// ```
    pub fn stream(&self) -> GroupStream<T>
    where
        T: 'static,
    {
        let results = self.results.iter().cloned().enumerate();
        let outcomes = results.map(|(index, result)| async move { (index, result.get().await) });
        GroupStream(outcomes.map(|outcome| within_budget(outcome).boxed()).collect())
    }

    /// Like [`join`](Self::join), with a limit for the time.
    ///
    /// # Errors
    /// [`ResultError::Timeout`], and those of [`join`](Self::join).
    pub async fn join_timeout(&self, timeout: Duration) -> Result<Vec<T>, ResultError> {
        tokio::time::timeout(timeout, self.join()).await.unwrap_or(Err(ResultError::Timeout))
    }
}

/// The outcomes of a group's calls as they finish, from [`GroupResult::stream`].
#[must_use = "it waits for nothing until `next` is awaited"]
pub struct GroupStream<T>(FuturesUnordered<BoxFuture<'static, Finished<T>>>);

/// The position of a call in its group, and its outcome.
type Finished<T> = (usize, Result<T, ResultError>);

impl<T> GroupStream<T> {
    /// Waits for the next call that finishes; `None` after the last one.
    pub async fn next(&mut self) -> Option<Finished<T>> {
        self.0.next().await
    }
}

impl<T> Stream for GroupStream<T> {
    type Item = Finished<T>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.0.poll_next_unpin(context)
    }
}

impl<T> fmt::Debug for GroupStream<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("GroupStream").field("pending", &self.0.len()).finish()
    }
}
