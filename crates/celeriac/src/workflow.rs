//! Chains, groups and chords of tasks, checked by the compiler. [`App::start`](crate::App::start) sends them.
//!
//! ```
//! use celeriac::App;
//! use celeriac::workflow::{chain, chord, group};
//!
//! #[celeriac::task]
//! async fn add(x: i64, y: i64) -> i64 {
//!     x + y
//! }
//!
//! #[celeriac::task]
//! async fn sum(terms: Vec<i64>) -> i64 {
//!     terms.iter().sum()
//! }
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let url = "memory://workflow";
//! # let app = App::builder("hello").broker(url).result_backend(url).task(add).task(sum).build()?;
//! # tokio::spawn(app.worker().run());
//! // One after the other. `s` leaves the first argument to the previous step.
//! let result = app.start(chain![add::new(2, 2), add::s(4), add::s(8)]).await?;
//! assert_eq!(result.get().await?, 16);
//!
//! // All at once.
//! let results = app.start(group((0..4).map(|i| add::new(i, i)))).await?;
//! assert_eq!(results.join().await?, [0, 2, 4, 6]);
//!
//! // All at once, then one more with their results.
//! let result = app.start(chord((0..4).map(|i| add::new(i, i)), sum::s())).await?;
//! assert_eq!(result.get().await?, 12);
//!
//! // Nested at will.
//! let nested = chain![add::new(1, 1), group![add::s(1), add::s(2).then(add::s(3))], sum::s()];
//! assert_eq!(app.start(nested).await?.get().await?, 10);
//! # Ok(())
//! # }
//! ```
//!
//! A step that does not fit is a compile error:
//!
//! ```compile_fail,E0277
//! # #[celeriac::task]
//! # async fn add(x: i64, y: i64) -> i64 { x + y }
//! // The body gets a `Vec<i64>`.
//! celeriac::workflow::chord([add::new(1, 1)], add::s(1));
//! ```
//!
//! | Celery | here |
//! |---|---|
//! | `add.s(2)` | `add::s(2)` |
//! | `add.si(1, 2)` | `add::new(1, 2)` |
//! | `signature("tasks.add", (2,))` | [`signature::<i64>("tasks.add").arg(&2)`](signature) |
//! | `a \| b`, `chain(a, b)` | [`a.then(b)`](Workflow::then), [`chain![a, b]`](chain!) |
//! | `group(members)` | [`group(members)`](group()), [`group![a, b]`](group!) |
//! | `chord(header, body)` | [`chord(header, body)`](chord), or `header.then(body)` |
//! | `a.on_error(b)` | [`a.on_error(b)`](Workflow::on_error) |
//! | `return self.replace(a)` | [`return task.replace(a)`](crate::Task::replace) |
//!
//! They travel in Celery's form, so each task may run in Rust or in Python.

mod announce;
mod ending;
mod plan;
pub(crate) mod start;
mod typed;

pub use self::ending::{Ending, FanOut, Group, Single};
pub use self::typed::{IntoWorkflow, Workflow, chord, group, signature};
pub use crate::input::{Accepts, AnyInput, Beside, CanStart, Input, InputKind, NoInput};
#[doc(inline)]
pub use crate::{__chain as chain, __group as group};

/// Runs steps one after the other: `chain![a, b, c]` is `a.then(b).then(c)`. See [`Workflow::then`].
#[doc(hidden)]
#[macro_export]
macro_rules! __chain {
    ($first:expr $(, $next:expr)* $(,)?) => {
        $crate::workflow::IntoWorkflow::into_workflow($first)$(.then($next))*
    };
}

/// Runs members at once, also if some are calls and others workflows: `group![a, b, c]` is `group([a]).and(b).and(c)`.
/// See [`Workflow::and`].
#[doc(hidden)]
#[macro_export]
macro_rules! __group {
    ($first:expr $(, $next:expr)* $(,)?) => {
        $crate::workflow::group([$first])$(.and($next))*
    };
}
