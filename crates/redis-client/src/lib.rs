//! Finds and enters the Redis server that has the keys; the Redis transport and the Redis result store share it.
//!
//! [`Urls`] parses one URL, or several that name one place. A [`Target`] is what they lead to: one server, the master
//! that sentinels name, or the node of a cluster that has the keys. Sentinels and clusters are asked at each connect
//! ([`Target::server`]), and the [`Server`] opens a [`Connection`]. [`is_lost`], [`is_misplaced`] and [`is_refused`]
//! classify errors for whoever decides whether to try again.

mod access;
mod cluster;
mod connection;
mod credentials;
mod deprecated;
mod dialect;
mod discovery;
mod failure;
mod replaced;
mod replica;
mod sentinel;
mod server;
mod stream;
mod target;
mod tls;
mod urls;

pub use connection::Connection;
pub use credentials::Credentials;
pub use dialect::Dialect;
pub use failure::{code, is_lost, is_misplaced, is_refused};
pub use server::Server;
pub use target::Target;
pub use urls::{SCHEMES, Urls, serves};
