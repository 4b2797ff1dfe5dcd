//! What the rest of celeriac knows about SQLite as a broker.

use celeriac_broker::description::Extra::{DeadLetters, Durable, Expiry, FanoutQueues, Ledgers, Priorities};
use celeriac_broker::description::{Check, Description};

/// It has no options but those of its URL.
pub static DESCRIPTION: Description =
    Description::new("SQLite", &["sqlite", "sqla+sqlite", "sqlalchemy+sqlite"])
        .urls(&["sqlite:"])
        .extras(&[Priorities, Expiry, DeadLetters, Durable, FanoutQueues, Ledgers])
        .check(Check::File);
