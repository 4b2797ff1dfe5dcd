//! What kombu has changed since 5.3 in keys, channels, options or the fate of a message, and how celeriac follows the
//! version that a Python app has. A Rust program acts as the newest does.
//!
//! The rows come from the differences between the releases in `kombu/transport`, `pidbox.py` and `entity.py`.

use std::fmt;

use celeriac_protocol::Value;

use super::Description;

/// Whether queues on Redis expire. Only celeriac has this option.
pub const QUEUE_EXPIRY: &str = "queue_expiry";
/// Whether `*` in a binding on Redis matches several words too. Only celeriac has this option.
pub const WIDE_WILDCARDS: &str = "wide_wildcards";
/// Whether options also change Pub/Sub's existing subscriptions. Only celeriac has this option.
pub const UPDATE_SUBSCRIPTIONS: &str = "update_subscriptions";
/// Whether a worker asks RabbitMQ for a prefetch count for its whole channel. Only celeriac has this option.
pub const GLOBAL_QOS: &str = "global_qos";

/// A release of kombu.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Version(u32, u32, u32);

/// A change, and what celeriac does for an app whose kombu lacks it.
struct Change {
    since: Version,
    /// The scheme of the broker's URLs. `redis` includes `sentinel`.
    transport: &'static str,
    #[cfg_attr(not(test), expect(dead_code, reason = "the manual has it"))]
    what: &'static str,
    before: Before,
}

/// How celeriac acts for an app whose kombu is older than a change.
#[derive(Clone, Copy, PartialEq)]
enum Before {
    /// As after the change, because no task fares worse for it, or it only adds an option that the app must set.
    Same,
    /// celeriac restores the old behaviour by giving this transport option this value, unless the app sets it.
    Sets(&'static str, bool),
    /// celeriac drops this transport option if it is 0, so that its default applies.
    IgnoresZero(&'static str),
    /// A rejected message stays with the broker.
    KeepsRejected,
}

const V5_4: Version = Version(5, 4, 0);
const V5_5: Version = Version(5, 5, 0);
const V5_6: Version = Version(5, 6, 0);
const V5_7: Version = Version(5, 7, 0);

#[rustfmt::skip]
const CHANGES: &[Change] = {
    use Before::{IgnoresZero, KeepsRejected, Same, Sets};
    const fn row(since: Version, transport: &'static str, what: &'static str, before: Before) -> Change {
        Change { since, transport, what, before }
    }
    &[
        // With this option, celeriac uses the old and the new channel names, because Rust programs know only the new.
        row(V5_4, "sentinel", "Channels have the number of the database in place of `{db}`.", Sets("sentinel_fanout_compat", true)),
        row(V5_4, "redis", "A requeued message keeps its priority.", Same),
        row(V5_4, "redis", "A body may have the encoding `utf-8`.", Same),
        row(V5_5, "sqs", "`fetch_message_attributes` is new.", Same),
        row(V5_6, "redis", "`client_name` is new.", Same),
        row(V5_6, "sqs", "`queue_tags` is new.", Same),
        row(V5_6, "redis", "`polling_interval` sets how long an idle worker blocks.", Same),
        row(V5_6, "amqp", "The queues of remote control can be durable or exclusive.", Same),
        row(Version(5, 6, 1), "redis", "`credential_provider` is new.", Same),
        row(Version(5, 6, 2), "sentinel", "The master gets the user's name.", Same),
        row(V5_7, "amqp", "The password can be a function.", Same),
        row(V5_7, "amqp", "On RabbitMQ 4, the prefetch count is no longer global.", Sets(GLOBAL_QOS, true)),
        row(V5_7, "redis", "A queue with `expires` loses its messages and bindings.", Sets(QUEUE_EXPIRY, false)),
        row(V5_7, "redis", "`*` in a topic matches one word, and no longer several.", Sets(WIDE_WILDCARDS, true)),
        row(V5_7, "redis", "The strategy `priority` keeps the order of the queues.", Same),
        row(V5_7, "redis", "The user needs the command `TIME`.", Same),
        row(V5_7, "sqs", "A rejected message is deleted, unless the queue has a redrive policy.", KeepsRejected),
        row(V5_7, "sqs", "`visibility_timeout` can be 0.", IgnoresZero("visibility_timeout")),
        row(V5_7, "sqs", "Standard queues take `MessageGroupId`.", Same),
        row(V5_7, "gcpubsub", "`ack_modify_batch_size` is new.", Same),
        row(V5_7, "gcpubsub", "`enable_exactly_once_delivery` is new.", Same),
        row(V5_7, "gcpubsub", "Options change existing subscriptions.", Sets(UPDATE_SUBSCRIPTIONS, false)),
    ]
};

impl Version {
    /// Reads `kombu.__version__`. A release candidate counts as its release, and any other text as the newest kombu.
    pub fn read(text: &str) -> Self {
        let number = |part: &str| part.split(|letter: char| !letter.is_ascii_digit()).next()?.parse().ok();
        let mut numbers = text.split('.').map_while(number);
        Version(numbers.next().unwrap_or(u32::MAX), numbers.next().unwrap_or(0), numbers.next().unwrap_or(0))
    }

    /// Whether it leaves a rejected message with this transport's broker, unlike the newest kombu.
    pub fn keeps_rejected(self, transport: &str) -> bool {
        self.lacked().any(|change| change.transport == transport && change.before == Before::KeepsRejected)
    }

    /// The app's `broker_transport_options`, adjusted so that celeriac acts on the broker at `url` as this kombu does.
    pub fn options(self, broker: &Description, url: &str, given: &Value) -> Value {
        let mut options = given.as_map().cloned().unwrap_or_default();
        let applies = |change: &&Change| match change.transport {
            "sentinel" => url.starts_with("sentinel:"),
            scheme => broker.schemes.contains(&scheme),
        };
        for Change { before, .. } in self.lacked().filter(applies) {
            match *before {
                Before::Sets(name, value) if options.get(name).is_none_or(Value::is_null) => {
                    options.insert(name, value);
                }
                Before::IgnoresZero(name) if options.get(name).is_some_and(|value| !value.is_true()) => {
                    options.remove(name);
                }
                _ => {}
            }
        }
        options.into()
    }

    /// The changes that came after this version.
    fn lacked(self) -> impl Iterator<Item = &'static Change> {
        CHANGES.iter().filter(move |change| self < change.since)
    }
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Version(major, minor, 0) => write!(f, "{major}.{minor}"),
            Version(major, minor, patch) => write!(f, "{major}.{minor}.{patch}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use celeriac_protocol::Map;

    use super::*;

    /// The options as `name=value`.
    fn adapted(version: &str, url: &str, given: &[(&'static str, Value)]) -> String {
        let schemes: &[&str] = match url {
            "sqs:" => &["sqs"],
            "gcpubsub:" => &["gcpubsub"],
            _ => &["redis", "rediss", "sentinel"],
        };
        let given = Map::from_iter(given.iter().cloned()).into();
        let broker = Description { schemes, ..crate::memory::DESCRIPTION };
        let options = Version::read(version).options(&broker, url, &given);
        let pairs =
            options.as_map().unwrap().iter().map(|(name, value)| format!("{name}={}", value.is_true()));
        pairs.collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn options_follow_the_version_of_kombu() {
        let old = "queue_expiry=false wide_wildcards=true";
        assert_eq!(adapted("5.3.4", "sentinel:", &[]), format!("sentinel_fanout_compat=true {old}"));
        let own = [("sentinel_fanout_compat", false.into())];
        assert_eq!(adapted("5.3.4", "sentinel:", &own), format!("sentinel_fanout_compat=false {old}"));
        for (version, url) in [("5.3.4", "rediss:"), ("5.4.0", "sentinel:"), ("5.6.2", "redis:")] {
            assert_eq!(adapted(version, url, &[]), old);
        }
        for version in ["5.7.0rc1", "5.10", "6.0.0", ""] {
            assert_eq!(adapted(version, "sentinel:", &[]), "");
        }
        let sqs = [("queue_tags", "a".into()), ("visibility_timeout", Value::Int(0))];
        assert_eq!(adapted("5.5.4", "sqs:", &sqs), "queue_tags=true");
        assert_eq!(adapted("5.7.0", "sqs:", &sqs), "queue_tags=true visibility_timeout=false");
        assert_eq!(adapted("5.6.2", "gcpubsub:", &[]), "update_subscriptions=false");
    }

    #[test]
    fn only_an_old_kombu_keeps_what_sqs_rejects() {
        let keeps = |version, transport| Version::read(version).keeps_rejected(transport);
        assert!(keeps("5.6.2", "sqs") && !keeps("5.7.0", "sqs") && !keeps("5.6.2", "redis"));
    }

    #[test]
    fn the_manual_has_the_changes_of_kombu() {
        let row = |Change { since, transport, what, before }: &Change| {
            let before = match before {
                Before::Same => return None,
                Before::Sets(name, value) => format!("sets `{name}={value}`"),
                Before::IgnoresZero(_) => "takes the default for 0".to_owned(),
                Before::KeepsRejected => "leaves it in the queue".to_owned(),
            };
            Some(format!("| {since} | `{transport}` | {what} | {before} |\n"))
        };
        let table = format!("---|\n{}\n", CHANGES.iter().filter_map(row).collect::<String>());
        let page = celeriac_testkit::workspace_root().join("docs/brokers/kombu.md");
        assert!(
            std::fs::read_to_string(page).unwrap().contains(&table),
            "the page needs these rows:\n{table}"
        );
    }
}
