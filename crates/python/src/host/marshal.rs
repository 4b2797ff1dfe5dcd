//! Python's `marshal` format, version 2, as far as plain data needs it.
//!
//! Version 2 has neither references nor interned or short forms, so there is one code for each type:
//! `N T F i l g u s ( [ { >` (Python's `Python/marshal.c`, the same from 3.9 to 3.14).
//!
//! A value of the app's that is not plain data travels as kombu's JSON in a frozenset (`python/celeriac/messenger/carried.py`).

mod code;
mod error;
mod integer;
mod read;
mod write;

pub use error::MarshalError;
pub use read::loads;
pub use write::{Writer, dumps};
