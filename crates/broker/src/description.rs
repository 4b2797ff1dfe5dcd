//! All that the rest of celeriac knows about one of its brokers.

pub mod kombu;
mod parameters;
pub mod priority_order;
mod quirks;

pub use self::parameters::{AppSettings, InvalidSetting, Parameters, escape};
pub use self::quirks::Quirks;
use crate::{Capabilities, StandardFeature};

/// One kind of broker. Its crate exports this as `DESCRIPTION`.
#[derive(Debug)]
pub struct Description {
    /// Its name in messages: `RabbitMQ`.
    pub title: &'static str,
    /// The schemes of its URLs, in lower case.
    pub schemes: &'static [&'static str],
    /// How its usual URLs start, for the message about an unknown scheme.
    pub urls: &'static [&'static str],
    pub capabilities: Capabilities,
    /// The features that most brokers have, but this one does not.
    pub lacks: &'static [StandardFeature],
    /// Adds the settings of a Python app to the URL of its broker.
    pub read_settings: fn(&dyn AppSettings, &mut Parameters) -> Result<(), InvalidSetting>,
    pub check: Check,
    pub quirks: Quirks,
}

/// How `celeriac check` examines a broker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Check {
    /// The check connects and counts the messages of each queue. This works for any server.
    Queues,
    /// Like `Queues`. It also reports TLS, and tests the user's rights and the server's limits by trying them.
    AmqpRights,
    /// Like `Queues`. It also reports TLS, and compares each command with the user's ACL.
    RedisAcl,
    /// Like `Queues`. It also reports TLS, the schema, the role's rights and the server's settings. It creates no
    /// schema.
    Postgres,
    /// It looks at the file's permissions. A connection would create the file, and register the process in it.
    File,
    /// It warns that no other process reaches this broker.
    Unreachable,
}

impl Description {
    /// Whether a URL, or the first of several, is one of this broker.
    pub fn serves(&self, url: &str) -> bool {
        let scheme = url.split_once(':').map_or("", |(scheme, _)| scheme);
        self.schemes.iter().any(|own| own.eq_ignore_ascii_case(scheme))
    }
}
