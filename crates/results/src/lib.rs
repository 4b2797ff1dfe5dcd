//! Result stores: where workers keep the states and results of tasks, and callers wait for them.
//!
//! | to do | read |
//! |---|---|
//! | add a store | [`ResultStore`], which describes all steps |
//! | see which stores there are | `stores.rs`: their URLs and features |
//! | see what every store guarantees | `conformance`, the test suite (feature `conformance`) |
//!
//! [`open`] returns the store of a URL. All stores write the same format as Celery, so that Python's
//! `AsyncResult` can read the results.
//!
//! This crate is internal, and any release may change it. Programs use the crate `celeriac`.

#![warn(unreachable_pub)]

mod backoff;
mod chord;
mod compression;
#[cfg(feature = "conformance")]
pub mod conformance;
mod custom;
mod details;
mod error;
mod report;
mod retry;
mod saved;
mod settings;
mod status;
mod store;
mod stores;
mod waiters;

pub use chord::{CHORD_CLAIM, ChordHeader, ChordPart};
pub use custom::register;
pub use details::Details;
pub use error::Error;
pub use report::{ReplyTo, Report};
pub use retry::Retry;
pub use saved::Saved;
pub use settings::Settings;
pub use status::TaskStatus;
pub use store::{ResultStore, can_replace};
pub use stores::*;
