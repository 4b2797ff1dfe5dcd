//! How a workflow ends. That decides the types of its results.

use crate::{AsyncResult, GroupResult};

/// A workflow ends with one task.
#[derive(Debug)]
#[non_exhaustive]
pub struct Single;

/// A workflow is a group.
#[derive(Debug)]
#[non_exhaustive]
pub struct Group;

/// A workflow ends with a group, after other steps.
#[derive(Debug)]
#[non_exhaustive]
pub struct FanOut;

/// [`Single`], [`Group`] or [`FanOut`]. `T` is what the last task returns, or each member of the group.
pub trait Ending: Sealed {
    /// What the next step gets: `T`, or `Vec<T>` after a group.
    type Output<T>;
    /// What it adds to the results of a group around it. A group adds its members, as in Celery.
    type Member<T>;
    /// What [`App::start`](crate::App::start) returns: an [`AsyncResult`] or a [`GroupResult`].
    type Result<T>;
    /// How it ends when it follows another step.
    type Later: Ending;

    #[doc(hidden)]
    const IS_SINGLE: bool = false;

    /// Makes the result from those of the final tasks.
    #[doc(hidden)]
    fn result<T>(results: GroupResult<T>) -> Option<Self::Result<T>>;
}

pub trait Sealed {}

impl Sealed for Single {}
impl Sealed for Group {}
impl Sealed for FanOut {}

impl Ending for Single {
    type Output<T> = T;
    type Member<T> = T;
    type Result<T> = AsyncResult<T>;
    type Later = Single;

    const IS_SINGLE: bool = true;

    fn result<T>(results: GroupResult<T>) -> Option<AsyncResult<T>> {
        results.results().last().cloned()
    }
}

impl Ending for Group {
    type Output<T> = Vec<T>;
    type Member<T> = T;
    type Result<T> = GroupResult<T>;
    type Later = FanOut;

    fn result<T>(results: GroupResult<T>) -> Option<GroupResult<T>> {
        Some(results)
    }
}

impl Ending for FanOut {
    type Output<T> = Vec<T>;
    type Member<T> = Vec<T>;
    type Result<T> = GroupResult<T>;
    type Later = FanOut;

    fn result<T>(results: GroupResult<T>) -> Option<GroupResult<T>> {
        Some(results)
    }
}
