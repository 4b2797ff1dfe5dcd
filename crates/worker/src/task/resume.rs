//! Tasks that continue from their last checkpoint. `python/celeriac/resumable` has the same for Python's tasks.
//!
//! ```text
//!  step, each ──▶ Checkpoints ── a step at once, a cursor every 2 s ──▶ the result `ID.checkpoint`
//!                     │ "should I stop?"
//!                     ▼
//!            request/handover.rs ── the task unwinds ──▶ a copy of its message, then the acknowledgement
//! ```
//!
//! | fault | why no work is skipped |
//! |---|---|
//! | The store loses or rolls back a record. | Each write has all checkpoints, so an older one is consistent too. |
//! | A write fails. | The task goes on, and is not handed over before a write succeeds. |
//! | Another call has used the id. | The record names its call. A first delivery ignores that of a failed one. |
//! | Both a message and its copy run. | The earlier one stops when it sees a write of the later one. |

mod checkpoints;
mod each;
mod record;
mod step;

pub use self::checkpoints::CheckpointError;
pub(crate) use self::checkpoints::{Checkpoints, Past, Stop};
pub use self::each::Each;
pub use self::record::checkpoint_id;
