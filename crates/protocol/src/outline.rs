//! Reads parts of a body, and leaves the others encoded. A [`Value`](crate::Value) takes up to 32 times the memory of
//! its encoding, so code that only forwards the arguments of a task uses an [`Outline`].

mod document;
mod join;
mod part;

pub use document::{Outline, SMALL};
pub use join::join;
pub use part::Part;
