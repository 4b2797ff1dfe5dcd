//! The Python processes: how they start, what they are told, and how they end. `docs/internals/python-host.md` describes the protocol.
//!
//! [`Zygote::start`] runs a Python interpreter that imports the app and reports its settings. [`Zygote::fork`] returns a
//! [`Child`], which takes [`Job`]s and sends [`Message`]s; [`Zygote::service`] returns the [`Service`]. [`Events`] tells which
//! processes have ended. Linux only, since it needs pidfds and memfds.

mod async_fd;
mod call;
mod child;
mod error;
mod find;
pub mod marshal;
mod message;
mod package;
mod page;
mod process;
mod service;
mod stream;
mod zygote;

pub use call::{Body, Call, Job};
pub use child::{Cancel, Child};
pub use error::{HostError, StartError};
pub use find::find_python;
pub use message::{Answer, AnswerState, Bye, Message};
pub use page::Running;
pub use rustix::process::Signal;
pub(crate) use service::CallHandler;
pub use service::{About, Action, Lost, Service};
pub use zygote::{Event, Events, Started, Zygote};
