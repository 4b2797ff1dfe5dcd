//! Parameters of a task that the worker provides, instead of the caller.
//!
//! | parameter | what it gets |
//! |---|---|
//! | [`Task`](crate::Task) | the call: its id, its retries, its soft time limit |
//! | [`State<T>`] | what [`AppBuilder::state`](crate::AppBuilder::state) was given, such as a pool of connections |
//! | `State<App>` | the [`App`](crate::App) itself, to send further tasks as children of this one |
//! | [`Extension<T>`] | what [middleware](crate::AppBuilder::middleware) has attached to this call |
//!
//! They may stand anywhere among the parameters. Callers do not see them.

use std::ops::{Deref, DerefMut};

use crate::probe::Probe;

/// A clone of the app's state of type `T`. Wrap state in an `Arc` if it is not cheap to clone.
///
/// ```
/// use std::sync::Arc;
/// use std::sync::atomic::{AtomicU64, Ordering};
///
/// use celeriac::App;
/// use celeriac::extract::State;
///
/// #[celeriac::task]
/// async fn count(State(total): State<Arc<AtomicU64>>, more: u64) {
///     total.fetch_add(more, Ordering::Relaxed);
/// }
///
/// let call = count::new(5);
/// assert!(App::builder("hello").task(count).state(Arc::new(AtomicU64::new(0))).build().is_ok());
/// // The error names the task and the type.
/// assert!(App::builder("hello").task(count).build().is_err());
/// ```
#[derive(Debug, Clone, Copy, Default)]
pub struct State<T>(pub T);

/// A clone of the value of type `T` that middleware has attached with [`Task::insert_extension`]. Without one, the
/// task fails. [`AppBuilder::middleware`](crate::AppBuilder::middleware) has an example.
#[derive(Debug, Clone, Copy, Default)]
pub struct Extension<T>(pub T);

macro_rules! wrapper {
    ($name:ident) => {
        impl<T> Deref for $name<T> {
            type Target = T;

            fn deref(&self) -> &T {
                &self.0
            }
        }

        impl<T> DerefMut for $name<T> {
            fn deref_mut(&mut self) -> &mut T {
                &mut self.0
            }
        }

        impl<T> Probe<$name<T>> {
            /// Tells the code of `#[task]` that the worker provides this type. For other types, a trait makes it false.
            pub const IS_EXTRACTOR: bool = true;
        }
    };
}

wrapper!(State);
wrapper!(Extension);
