//! Finds the Redis server that has the keys, and logs in. The Redis transport and the Redis result store share it.
//!
//! [`Urls`] parses one URL, or several that name one place. A [`Target`] is what they lead to: one server, the master
//! that sentinels name, or the node of a cluster that has the keys. Sentinels and clusters are asked at each connect
//! ([`Target::server`]), and the [`Server`] opens a [`Connection`]. [`is_lost`], [`is_misplaced`] and [`is_refused`]
//! classify errors for whoever decides whether to try again.
//!
//! This crate is internal, and any release may change it. Programs use the crate `celeriac`.

#![warn(unreachable_pub)]

mod access;
mod attempt;
mod cluster;
mod connection;
mod credentials;
mod dialect;
mod discovery;
mod failure;
mod health;
mod replaced;
mod replica;
mod sentinel;
mod server;
mod sockets;
mod stream;
mod target;
mod tls;
mod traffic;
mod urls;

pub use attempt::Attempt;
pub use connection::Connection;
pub use credentials::Credentials;
pub use dialect::Dialect;
pub use failure::{code, is_lost, is_misplaced, is_moving, is_refused, is_token_refused, remedy_for_cluster};
pub use health::HealthCheck;
pub use server::Server;
pub use sockets::SocketOptions;
pub use target::{HASH_TAG, Target};
pub use urls::{SCHEMES, Urls, serves};
