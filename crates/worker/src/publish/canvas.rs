//! Workflows of native tasks (`celery/canvas.py`): chains, groups, chords, callbacks and replacements.
//!
//! | file | job |
//! |---|---|
//! | `signatures` | reads and builds signatures in Celery's form |
//! | `open` | says which tasks a signature starts with, and what they carry along |
//! | `send` | sends these tasks |
//! | `callbacks`, `replace` | what follows a task that succeeds, fails, or is replaced |
//! | `failure` | tells errbacks what has failed |
//! | `chord` | counts the parts of chords, calls their bodies, and ends the tasks that never run |
//! | `accumulate` | Celery's task that turns the results of a group into one result |
//! | `unlock` | Celery's task that calls the body of a chord where the store counts no parts |
//! | `stamp` | marks the tasks of a workflow with its id |
//! | `budget` | keeps the wait for the results of a large group linear |

mod accumulate;
mod budget;
mod callbacks;
mod chord;
mod failure;
mod open;
mod replace;
mod send;
pub(super) mod signatures;
mod stamp;
mod unlock;

pub(crate) use self::accumulate::Accumulate;
pub use self::accumulate::accumulate;
pub use self::budget::within_budget;
pub use self::callbacks::copy_for_celery;
pub(crate) use self::callbacks::{after_failure, after_success};
pub(crate) use self::chord::{Chords, Ended, UncommittedParts};
pub(crate) use self::failure::{Received, describe as describe_failure};
pub(crate) use self::replace::{in_place_of, stamped_headers};
pub use self::send::{first_calls, start};
pub use self::signatures::{chain, chord, group};
pub use self::stamp::stamp_workflow;
pub(crate) use self::unlock::Unlock;
