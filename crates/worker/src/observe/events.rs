//! Events for monitors, and calls of the program's observer.

mod dispatcher;
mod format;
mod groups;
mod observer;
mod unsent;

pub use self::dispatcher::Dispatcher;
pub(crate) use self::format::EventFormat;
pub use self::observer::Observer;
