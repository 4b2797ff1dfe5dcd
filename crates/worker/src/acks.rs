//! Settling deliveries: each one is acknowledged, rejected or requeued exactly once.
//!
//! A delivery enters the [`SessionAcks`] of its session, which returns an [`AckHandle`], the right to settle
//! it. Settlements of many tasks are sent together. The broker may lose an acknowledgement, so [`AckHistory`]
//! remembers the last ones and recognizes a message that is delivered again although its task has run.

mod acknowledgement;
mod change_log;
mod handle;
mod history;
mod journal;
mod message_key;
mod probe;
mod redelivered;
mod reports;
mod rerun;
mod session;
mod tags;
mod timeout;
mod withheld;

pub(crate) use self::acknowledgement::Acknowledgement;
pub(crate) use self::handle::{AckHandle, Receipt};
pub(crate) use self::history::AckHistory;
pub(crate) use self::message_key::MessageKey;
pub(crate) use self::probe::AckProbe;
pub(crate) use self::redelivered::Redelivered;
pub(crate) use self::reports::Reports;
pub(crate) use self::rerun::RerunReason;
pub(crate) use self::session::{SessionAcks, Transit};
pub(crate) use self::tags::Owed;
pub(crate) use self::timeout::{consumer_timeout, is_consumer_timeout};
pub(crate) use self::withheld::Withheld;
