//! The connection that consumes: the current one, the report of its loss, and the mailboxes on it.

mod current;
mod disconnects;
mod mailboxes;

pub(crate) use self::current::BrokerConnection;
pub(crate) use self::disconnects::DisconnectReporter;
pub(crate) use self::mailboxes::Mailbox;
