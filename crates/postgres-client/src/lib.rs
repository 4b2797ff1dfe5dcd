//! Connects to PostgreSQL as libpq does, because Python's drivers use that. It serves celeriac's transport, result store
//! and limit store.
//!
//! | file | job |
//! |---|---|
//! | `url`, `parameters`, `address`, `hosts`, `encryption` | read the URL and libpq's environment |
//! | `passwords`, `methods` | the password file, and `require_auth` |
//! | `session`, `stream`, `turns` | one connection |
//! | `primary` | the server that allows writing |
//! | `schema`, `installation` | celeriac's own tables: where they are, their version, and the permissions on them |
//! | `fault` | why something has failed |
//!
//! This crate is internal, and any release may change it. Programs use the crate `celeriac`.

#![warn(unreachable_pub)]

mod address;
mod encryption;
mod fault;
mod hosts;
mod installation;
mod methods;
mod parameters;
mod passwords;
mod primary;
mod schema;
mod session;
mod stream;
mod turns;
mod url;

pub use {
    address::Address,
    fault::Fault,
    installation::{Found, Installation, MAY_SEND, MAY_STORE, Occasion, SchemaState, constants},
    primary::{Backend, connect_to_primary},
    schema::{ON_PRIMARY, Schema},
    session::Session,
    stream::Progress,
    url::{BROKER_OPTIONS, display_url, parse_url},
};
