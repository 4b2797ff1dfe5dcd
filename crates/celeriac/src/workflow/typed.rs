//! Puts workflows together, and keeps track of their types.

use std::fmt;
use std::marker::PhantomData;

use celeriac_protocol::Value;
use celeriac_worker::SendError;

use super::ending::{Ending, Group, Single};
use super::plan::Plan;
use crate::call::TaskCall;
use crate::input::{Accepts, AnyInput, Beside, InputKind, NoInput};

/// Tasks that run one after the other or at once. [`App::start`](crate::App::start) sends it.
///
/// `T` is what its last task returns, or each member of its last group. `I` is what it takes from a previous step, and
/// `E` is its [`Ending`]. Each start of a clone gives its tasks new ids.
#[must_use = "a workflow does nothing until it is sent with `app.start(workflow)`"]
pub struct Workflow<T = Value, I = NoInput, E = Single> {
    /// The error is that of the first argument that cannot be serialized.
    pub(super) plan: Result<Plan, SendError>,
    types: PhantomData<fn(I, E) -> T>,
}

/// A [`TaskCall`] or a [`Workflow`].
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a workflow step",
    note = "a step is `task::new(..)`, `task::s(..)`, `signature(..)`, or a chain, group or chord of steps"
)]
pub trait IntoWorkflow {
    /// What its last task returns, or each member of its last group.
    type Item;
    /// What it takes from the previous step.
    type Input: InputKind;
    /// How it ends.
    type Ending: Ending;

    /// Converts it.
    fn into_workflow(self) -> Workflow<Self::Item, Self::Input, Self::Ending>;
}

/// What `W` adds to the results of a group.
type Member<W> = <<W as IntoWorkflow>::Ending as Ending>::Member<<W as IntoWorkflow>::Item>;
/// A workflow with the input `I` whose last step is `W`.
type EndingWith<W, I> =
    Workflow<<W as IntoWorkflow>::Item, I, <<W as IntoWorkflow>::Ending as Ending>::Later>;

/// A step by the name of its task, which returns a `T`: for tasks in Python or in other programs. The result of a
/// previous step comes before its own arguments, unless it is [`immutable`](TaskCall::immutable).
///
/// ```
/// use celeriac::workflow::signature;
///
/// let workflow = signature::<i64>("tasks.add").arg(&1).arg(&2).then(signature::<String>("tasks.describe"));
/// ```
pub fn signature<T>(task: impl Into<String>) -> TaskCall<T, AnyInput> {
    TaskCall::new(task).with_input()
}

/// Runs members at once. Each gets the result of the previous step, and their results keep their order.
pub fn group<M: IntoWorkflow>(members: impl IntoIterator<Item = M>) -> Workflow<Member<M>, M::Input, Group> {
    let add = |group: Plan, member: M| Ok(group.and(member.into_workflow().plan?));
    Workflow::new(members.into_iter().try_fold(Plan::empty_group(), add))
}

/// Runs the members of `header` at once, and then `body` with a `Vec` of their results. If a member fails, the body fails
/// with a `ChordError` when all have ended.
///
/// The result store counts the members. Redis, PostgreSQL, SQLite and memory can do that.
pub fn chord<M: IntoWorkflow, B: IntoWorkflow>(
    header: impl IntoIterator<Item = M>,
    body: B,
) -> EndingWith<B, M::Input>
where
    B::Input: Accepts<Vec<Member<M>>>,
{
    group(header).then(body)
}

impl<T, I, E: Ending> Workflow<T, I, E> {
    fn new(plan: Result<Plan, SendError>) -> Self {
        Workflow { plan, types: PhantomData }
    }

    /// Runs `next` with the result of this workflow, if that succeeds. After a group, this makes a [`chord`].
    pub fn then<N: IntoWorkflow>(self, next: N) -> EndingWith<N, I>
    where
        N::Input: Accepts<E::Output<T>>,
    {
        Workflow::new(self.plan.and_then(|plan| Ok(plan.then(next.into_workflow().plan?))))
    }

    /// Calls `callback` when one of the steps so far fails. `task::s(..)` gets the id of the failed task first.
    ///
    /// A chord calls it once, with the id of its body. A final group calls it for each member that fails.
    pub fn on_error<U>(self, callback: TaskCall<U, impl Accepts<String>>) -> Self {
        Workflow::new(self.plan.and_then(|mut plan| {
            plan.on_error(&step(callback)?);
            Ok(plan)
        }))
    }

    /// Sends the steps so far to this queue, except those that name a queue or an exchange themselves.
    pub fn queue(mut self, queue: &str) -> Self {
        self.plan.iter_mut().for_each(|plan| plan.queue(queue));
        self
    }

    /// Gives up the types, for workflows whose shape is only known at run time, and for groups whose members return
    /// different types. A task that gets an argument of the wrong type fails with a `TypeError`.
    pub fn untyped(self) -> Workflow<Value, AnyInput> {
        Workflow::new(self.plan)
    }
}

impl<I> Workflow<Value, I> {
    /// Says what an [`untyped`](Self::untyped) workflow returns. The results of a group can be read as a tuple.
    pub fn returning<T>(self) -> Workflow<T, I> {
        Workflow::new(self.plan.map(Plan::with_single_result))
    }
}

impl<T, I> Workflow<T, I, Group> {
    /// Adds a member to a group.
    pub fn and<M>(self, member: M) -> Workflow<T, I::Both, Group>
    where
        M: IntoWorkflow<Ending: Ending<Member<<M as IntoWorkflow>::Item> = T>>,
        I: Beside<M::Input>,
    {
        Workflow::new(self.plan.and_then(|plan| Ok(plan.and(member.into_workflow().plan?))))
    }
}

/// A call as the first step of a [`Workflow`].
impl<T, I: InputKind> TaskCall<T, I> {
    /// Starts a chain: see [`Workflow::then`].
    pub fn then<N: IntoWorkflow>(self, next: N) -> EndingWith<N, I>
    where
        N::Input: Accepts<T>,
    {
        self.into_workflow().then(next)
    }

    /// Adds an error callback: see [`Workflow::on_error`].
    pub fn on_error<U>(self, callback: TaskCall<U, impl Accepts<String>>) -> Workflow<T, I> {
        self.into_workflow().on_error(callback)
    }

    /// Gives up the types: see [`Workflow::untyped`].
    pub fn untyped(self) -> Workflow<Value, AnyInput> {
        self.into_workflow().untyped()
    }
}

impl<T, I: InputKind> IntoWorkflow for TaskCall<T, I> {
    type Item = T;
    type Input = I;
    type Ending = Single;

    fn into_workflow(self) -> Workflow<T, I> {
        Workflow::new(step(self).map(Plan::task))
    }
}

impl<T, I: InputKind, E: Ending> IntoWorkflow for Workflow<T, I, E> {
    type Item = T;
    type Input = I;
    type Ending = E;

    fn into_workflow(self) -> Self {
        self
    }
}

/// A group can be the header of a [`chord`].
impl<T, I> IntoIterator for Workflow<T, I, Group> {
    type Item = Self;
    type IntoIter = std::iter::Once<Self>;

    fn into_iter(self) -> Self::IntoIter {
        std::iter::once(Workflow::new(self.plan.map(Plan::unrolled)))
    }
}

impl<T, I, E> Clone for Workflow<T, I, E> {
    fn clone(&self) -> Self {
        Workflow { plan: self.plan.clone(), types: PhantomData }
    }
}

impl<T, I, E> fmt::Debug for Workflow<T, I, E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Workflow").field(&self.plan).finish()
    }
}

/// Converts a call to a signature, which is immutable if the call takes no input.
fn step<T, I: InputKind>(call: TaskCall<T, I>) -> Result<celeriac_protocol::Signature, SendError> {
    let call = if I::IS_IMMUTABLE { call.immutable() } else { call };
    let task = call.task().to_owned();
    call.into_signature().map_err(|error| SendError::Encode(format!("{task}: {error}")))
}
