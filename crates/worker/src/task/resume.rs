//! Tasks that continue from their last checkpoint. `python/celeriac/resumable` has the same for Python's tasks.
//!
//! ```text
//!  step, each ──▶ Checkpoints ── a step at once, a cursor every 2 s ──▶ the result `ID.checkpoint`
//!                     │ "should I stop?"
//!                     ▼
//!            request/handover.rs ── the task unwinds ──▶ a copy of its message, then the acknowledgement
//! ```
//!
//! | term | meaning |
//! |---|---|
//! | checkpoint | the value of a finished step, or the *cursor* of a loop: the key of its last finished item |
//! | record | all checkpoints of a call |
//! | scope | the checkpoints of the task itself, or those inside one item of a loop |
//! | handover | The task stops at a checkpoint, and a copy of its message continues it. |
//!
//! | fault | why no work is skipped |
//! |---|---|
//! | The store loses or rolls back a record. | Each write has all checkpoints, so an older one is consistent too. |
//! | A write fails. | The task goes on, and is not handed over before a write succeeds. |
//! | Another call has used the id. | The record names its call and its sender (`message.rs`). |
//! | Two loops run side by side. | Only `item()` nests them, and a scope has one open loop. |
//! | Both a message and its copy run. | The earlier one stops when it sees a write of the later one. |

mod checkpoints;
mod key_order;
mod level;
mod loop_state;
mod loops;
mod message;
mod position;
mod record;
mod scope;
mod step;
mod warnings;

pub use self::checkpoints::CheckpointError;
pub(crate) use self::checkpoints::{Checkpoints, Stop};
pub(crate) use self::level::Level;
pub use self::loop_state::LoopState;
pub use self::loops::{Each, LoopItem, Pages};
pub use self::message::mark_new_call;
pub(crate) use self::message::{Past, RunMessage};
pub use self::record::checkpoint_id;
pub(crate) use self::warnings::Warnings;
