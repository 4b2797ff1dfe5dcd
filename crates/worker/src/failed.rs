//! The messages of tasks that have failed for good (`celeriac_keep_failed`) or have no outcome, so that an operator can send
//! them again.
//!
//! They wait in the queue [`QUEUE`], oldest first. A [`Reader`] takes them without acknowledging them, so the broker
//! keeps each until it is deleted. Readers take turns, because each would hide messages from the other.
//!
//! | file | purpose |
//! |---|---|
//! | `task` | a kept task, and its form in the queue |
//! | `salvage` | makes a task of a message that is none |
//! | `store` | the queue |
//! | `reader` | goes through it, a page at a time |
//! | `rows` | the further tasks that a result store in the broker's database keeps, whatever the settings |
//! | `turn` | admits one reader at a time |
//! | `keeper` | adds tasks, and deletes those beyond the limits |

mod keeper;
mod reader;
mod rows;
mod salvage;
mod store;
mod task;
mod turn;

pub(crate) use self::keeper::{Failed, Keeper};
pub use self::reader::Reader;
pub use self::rows::Rows;
pub(crate) use self::salvage::salvage;
pub use self::store::FailedStore;
pub use self::task::{FailedTask, NAMELESS, QUEUE, true_exception};
pub use crate::request::RETRY_OF;
