//! Connects to PostgreSQL as libpq does, because Python's drivers use that. It serves celeriac's transport and result store,
//! and is not part of the public API.
//!
//! | file | job |
//! |---|---|
//! | `parameters`, `address`, `hosts`, `encryption` | read the URL and libpq's environment |
//! | `passwords`, `methods` | the password file, and `require_auth` |
//! | `session`, `stream` | one connection |
//! | `fault` | why something has failed |

mod address;
mod encryption;
mod fault;
mod hosts;
mod methods;
mod parameters;
mod passwords;
mod session;
mod stream;

#[doc(hidden)]
pub use {
    address::Address, fault::Fault, hosts::with_hosts_as_parameter, session::Session, stream::Progress,
};
