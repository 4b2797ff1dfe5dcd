//! The scheduler of a Python app. Python has the entries and makes their messages (`python/celeriac/beat`). Its child,
//! the beat messenger, talks to the broker. `crates/beat/README.md` has the design.
//!
//! | file | purpose |
//! |---|---|
//! | `start` | the first message: the app's broker, settings and entries |
//! | `sender` | Celery's own scheduler classes: Rust decides, Python makes the messages |
//! | `lease` | all other classes: Python decides while Rust holds the lease |
//! | `captured` | a message that kombu would have published |

mod captured;
mod lease;
mod sender;
mod start;

pub use captured::Publishing;
pub use lease::serve_lease;
pub use sender::PythonSender;
pub use start::{Mode, Start};
