//! The interface between celeriac and a message broker.
//!
//! | item | purpose |
//! |---|---|
//! | [`Transport`] | knows one broker and opens connections to it. Its documentation says **how to add a broker**. |
//! | [`Connection`] | declares queues, publishes, opens sessions |
//! | [`Session`] | consumes queues: deliveries come out of its [`Inbox`], and are settled by their tags |
//! | [`ledger`] | tables that one process holds at a time, for the scheduler |
//! | [`commit`] | the end of a task as one commit, where the broker's database has the results too |
//! | [`Topology`] | exchanges, queues and bindings, as data |
//! | [`Capabilities`], [`StandardFeature`] | what a broker may lack |
//! | `conformance` | the test suite that every transport passes (feature `conformance`) |
//! | [`MemoryTransport`] | a broker inside the process, for tests and for programs whose client and worker are one |
//! | [`PublisherConnection`] | the connection that a program publishes over; it reconnects after a loss |
//! | [`BrokerUrl`], [`Envelope`], [`Death`], [`delayed`], [`leased`], [`IoRuntime`] | parts that several transports share |
//!
//! No type of a broker's client library appears here.
//!
//! This crate is internal, and any release may change it. Programs use the crate `celeriac`.

#![warn(unreachable_pub)]

mod address;
pub mod backoff;
mod capabilities;
mod claim;
pub mod commit;
#[cfg(any(test, feature = "conformance"))]
#[allow(clippy::unwrap_used, reason = "a property that fails panics")]
pub mod conformance;
mod connection;
mod death;
pub mod delayed;
mod delivery;
pub mod description;
pub mod dial;
pub mod envelope;
mod error;
mod io_runtime;
mod lease_terms;
pub mod leased;
pub mod ledger;
pub mod lock;
pub mod memory;
pub mod parts;
mod prefetch;
pub mod presence;
pub mod private_file;
mod publisher_connection;
pub mod revocation;
mod routing;
mod session;
mod subscription;
mod topology;
pub mod transaction;
mod transport;
pub mod url;

pub use address::{Address, Published};
pub use capabilities::{Capabilities, StandardFeature};
pub use claim::Claim;
pub use connection::{Connection, ConnectionState};
pub use death::{Death, DeathReason};
pub use delivery::{Delivery, Event, Inbox, Settlement};
pub use envelope::Envelope;
pub use error::Error;
pub use io_runtime::IoRuntime;
pub use lease_terms::{ABANDONED_AT, DEAD_LETTER_REASON, LeaseTerms};
pub use memory::MemoryTransport;
pub use parts::{AskUnsettled, Countdowns, HeldRow, Unsettled};
pub use prefetch::{PREFETCH_REFUSED, Prefetch, QueueLoad, SharedPrefetch};
pub use publisher_connection::PublisherConnection;
pub use session::Session;
pub use subscription::{Offset, Subscription};
pub use topology::{Binding, Exchange, ExchangeKind, Queue, QueueKind, Topology};
pub use transport::Transport;
pub use url::BrokerUrl;
