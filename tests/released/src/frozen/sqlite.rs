//! The exhaustive types of `celeriac-sqlite`.

use celeriac_sqlite::Synchronous;

enums! {
    Synchronous { Normal, Full }
}
