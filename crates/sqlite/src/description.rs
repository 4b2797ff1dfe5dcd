//! What the rest of celeriac knows about SQLite as a broker.

use celeriac_broker::Capabilities;
use celeriac_broker::description::{Check, Description, Quirks};

/// It accepts any transport options without a warning: an app that is tried on SQLite keeps those of its real broker.
pub static DESCRIPTION: Description = Description {
    title: "SQLite",
    schemes: &["sqlite", "sqla+sqlite", "sqlalchemy+sqlite"],
    urls: &["sqlite:"],
    capabilities: Capabilities {
        priorities: true,
        expiry: true,
        dead_letters: true,
        durable: true,
        fanout_queues: true,
        ledgers: true,
        ..Capabilities::NONE
    },
    lacks: &[],
    read_settings: |_, _| Ok(()),
    check: Check::File,
    quirks: Quirks { is_file: true, limits_countdowns: true, suits_disabled_prefetch: true, ..Quirks::NONE },
};
