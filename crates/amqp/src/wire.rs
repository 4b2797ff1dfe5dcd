//! The bytes of AMQP 0-9-1, without I/O.
//!
//! | file | content |
//! |---|---|
//! | `frame` | frames, numbers and strings |
//! | `fields`, `typed` | field tables, with all that py-amqp writes |
//! | `content` | the properties and the body of a message |
//! | `method` | the methods that a client sends |

pub(crate) mod content;
pub(crate) mod fields;
pub(crate) mod frame;
pub(crate) mod method;
#[cfg(test)]
mod tests;
pub(crate) mod typed;
