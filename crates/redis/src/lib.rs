//! The Redis transport of celeriac. It uses kombu's keys and messages, so Python and celeriac share one Redis.
//!
//! **Queues** are kombu's lists, one for each priority step; bindings, leases and fan-out channels have kombu's names
//! too (`keys`, `channels`). Where kombu sends several commands, one Lua script does all of them at once (`scripts`,
//! `lua/`): a process that dies at any moment loses no message.
//!
//! **celeriac's own keys** are in a namespace that the user may use (`namespace`).
//!
//! **A connection** is one socket (`client`) that all its sessions share. `connection_state` describes its life
//! cycle: read that file first. Redis also sends messages of fan-out exchanges (`fanout`) and notifications of
//! changed lists over this socket. One thread serves all connections of a process (`io`); a program that runs its
//! tasks on other threads calls [`serve_here`] instead.
//!
//! **A session** (`session`) takes messages as leases (`leases`) and renews them. A connection that holds leases is
//! an owner (`owner`): it sends heartbeats, and reaps owners whose heartbeats stop, so their messages are requeued.
//! Messages that dead Python workers held are requeued after the visibility timeout.
//!
//! This crate is internal, and any release may change it. Programs use the crate `celeriac`.

#![warn(unreachable_pub)]

mod channels;
mod client;
mod connection;
mod connection_state;
mod description;
pub mod doctor;
mod endpoint;
mod error;
mod fanout;
mod io;
mod keys;
mod leases;
mod namespace;
mod options;
mod owner;
mod owner_name;
mod pulse;
mod reply;
mod scripts;
mod session;
mod session_registry;
mod signals;
mod taken;
mod transport;

pub use celeriac_redis_client::Credentials;
pub use description::DESCRIPTION;
pub use io::serve_here;
pub use transport::{AddressList, RedisTransport};
