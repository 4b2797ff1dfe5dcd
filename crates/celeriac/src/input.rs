//! What a step of a workflow takes from the previous one. The compiler checks chains with these types.

use std::fmt;
use std::marker::PhantomData;

/// A step has all its arguments, and ignores the previous result: `add::new(1, 2)`, Celery's `add.si(1, 2)`.
///
/// A call by name has this type too, but [`link`](crate::TaskCall::link) and `link_error` pass it their argument.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub struct NoInput;

/// A step takes the previous result, a `T`, as its first argument: `add::s(2)`.
pub struct Input<T>(PhantomData<fn(T)>);

/// A step takes the previous result as its first argument, whatever its type is.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub struct AnyInput;

impl<T> fmt::Debug for Input<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Input")
    }
}

/// [`NoInput`], [`Input`] or [`AnyInput`]: the bound for code that is generic over steps.
pub trait InputKind {
    /// Celery's `immutable`.
    #[doc(hidden)]
    const IS_IMMUTABLE: bool = false;
}

impl InputKind for NoInput {
    const IS_IMMUTABLE: bool = true;
}

impl<T> InputKind for Input<T> {}

impl InputKind for AnyInput {}

/// A step with this input can follow one that returns `Previous`.
#[diagnostic::on_unimplemented(
    message = "this step takes `{Self}`, but the previous step returns `{Previous}`",
    label = "does not take `{Previous}`",
    note = "`task::s(..)` takes the previous result as its first argument, and `task::new(..)` ignores it",
    note = "after a group, that result is a `Vec`; an error callback gets the id of the failed task, a `String`"
)]
pub trait Accepts<Previous>: InputKind {}

#[diagnostic::do_not_recommend]
impl<P> Accepts<P> for NoInput {}
#[diagnostic::do_not_recommend]
impl<P> Accepts<P> for AnyInput {}
#[diagnostic::do_not_recommend]
impl<T> Accepts<T> for Input<T> {}
#[diagnostic::do_not_recommend]
impl<T> Accepts<T> for Input<Option<T>> {}
#[diagnostic::do_not_recommend]
impl Accepts<&'static str> for Input<String> {}

/// A step with this input can be the first one.
#[diagnostic::on_unimplemented(
    message = "the first step takes `{Self}`, but no step comes before it",
    note = "start with `task::new(..)`, which has all arguments, instead of `task::s(..)`"
)]
pub trait CanStart: InputKind {}

impl CanStart for NoInput {}
impl CanStart for AnyInput {}

/// Steps with this input and with `Other` can be members of one group.
#[diagnostic::on_unimplemented(
    message = "one member of this group takes `{Self}`, and another `{Other}`",
    note = "all members get the same result of the previous step"
)]
pub trait Beside<Other>: InputKind {
    /// The input of the group.
    type Both: InputKind;
}

impl<I: InputKind> Beside<I> for NoInput {
    type Both = I;
}

impl<T> Beside<Input<T>> for Input<T> {
    type Both = Self;
}

impl<T> Beside<NoInput> for Input<T> {
    type Both = Self;
}

impl<T> Beside<AnyInput> for Input<T> {
    type Both = Self;
}

impl<T> Beside<Input<T>> for AnyInput {
    type Both = Input<T>;
}

impl Beside<NoInput> for AnyInput {
    type Both = Self;
}

impl Beside<AnyInput> for AnyInput {
    type Both = Self;
}
