//! Reads parts of a body, and leaves the others encoded. A [`Value`](crate::Value) takes up to 32 times the memory of
//! its encoding, so whoever only passes the arguments of a task on uses an [`Outline`].

mod document;
mod join;
mod part;

pub use document::{Outline, SMALL};
pub use join::join;
pub use part::Part;
