//! kombu's transport options (`kombu/transport/redis.py`), read from the parameters of the URL.

use std::time::Duration;

use celeriac_broker::BrokerUrl;
use celeriac_broker::description::kombu::{QUEUE_EXPIRY, WIDE_WILDCARDS};

/// The names of keys and channels, the order of queues, and timeouts. Each option has kombu's name and, except for
/// those of sockets, kombu's default.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Options {
    /// Precedes every key and channel (`global_keyprefix`).
    pub global_keyprefix: String,
    /// Separates the parts of a key (`sep`).
    pub sep: String,
    /// The steps of priority. Each queue has a list for each step; a message goes to the highest step that is not
    /// above its priority. The lowest step is served first (`priority_steps`).
    pub priority_steps: Vec<u8>,
    /// The hash of leased messages (`unacked_key`).
    pub unacked_key: String,
    /// The sorted set of the leases' times (`unacked_index_key`).
    pub unacked_index_key: String,
    /// The lock for requeuing abandoned messages (`unacked_mutex_key`).
    pub unacked_mutex_key: String,
    /// When this lock expires (`unacked_mutex_expire`).
    pub unacked_mutex_expire: Duration,
    /// How many abandoned messages are requeued at a time; 1000 if unset (`unacked_restore_limit`).
    pub unacked_restore_limit: Option<usize>,
    /// How long a lease stays valid without being renewed (`visibility_timeout`).
    pub visibility_timeout: Duration,
    /// Precedes the names of fan-out exchanges; `{db}` stands for the database (`fanout_prefix`).
    pub fanout_prefix: String,
    /// Whether the routing key is part of a fan-out channel's name (`fanout_patterns`).
    pub fanout_patterns: bool,
    /// Whether fan-out behind sentinels also uses the channels of kombu before 5.4, which did not replace `{db}`
    /// (`sentinel_fanout_compat`).
    pub sentinel_fanout_compat: bool,
    /// The order in which queues are served (`queue_order_strategy`).
    pub queue_order_strategy: Order,
    /// How long an answer may take before the connection counts as lost (`socket_timeout`). The default of 30 s applies
    /// only to extra sockets, for blocking commands and large messages. The main one then waits, as kombu's does.
    pub socket_timeout: Duration,
    /// How long each address, and then the login, may take (`socket_connect_timeout`).
    pub socket_connect_timeout: Duration,
    /// The name that `CLIENT LIST` shows (`client_name`).
    pub client_name: Option<String>,
    /// Whether `expires` applies to all queues, and not only to temporary ones and celeriac's own.
    pub has_queue_expiry: bool,
    /// Whether `*` in the key of a new topic binding matches several words, and not only one.
    pub has_wide_wildcards: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Order {
    /// Each queue gets an equal share; they take turns in being first.
    RoundRobin,
    /// By name; a queue is served when all before it are empty.
    Sorted,
    /// In the order of their subscriptions; a queue is served when all before it are empty.
    Priority,
}

impl Default for Options {
    fn default() -> Self {
        Options {
            global_keyprefix: String::new(),
            sep: "\x06\x16".to_owned(),
            priority_steps: vec![0, 3, 6, 9],
            unacked_key: "unacked".to_owned(),
            unacked_index_key: "unacked_index".to_owned(),
            unacked_mutex_key: "unacked_mutex".to_owned(),
            unacked_mutex_expire: Duration::from_secs(300),
            unacked_restore_limit: None,
            visibility_timeout: Duration::from_secs(3600),
            fanout_prefix: "/{db}.".to_owned(),
            fanout_patterns: true,
            sentinel_fanout_compat: false,
            queue_order_strategy: Order::RoundRobin,
            socket_timeout: Duration::from_secs(30),
            socket_connect_timeout: Duration::from_secs(5),
            client_name: None,
            has_queue_expiry: true,
            has_wide_wildcards: false,
        }
    }
}

impl Options {
    /// Reads the parameters of a URL. Parameters with other names are ignored.
    ///
    /// # Errors
    /// A description of the first invalid parameter.
    pub(crate) fn read(url: &BrokerUrl) -> Result<Self, String> {
        let mut options = Options::default();
        let pairs = url.query.iter().filter(|(_, value)| !value.is_empty());
        for (name, value) in pairs {
            let seconds = || {
                let seconds = value.parse().ok().filter(|seconds: &f64| *seconds > 0.0);
                let seconds = seconds.and_then(|seconds| Duration::try_from_secs_f64(seconds).ok());
                seconds.ok_or_else(|| format!("{name} must be a number of seconds above 0, not {value:?}"))
            };
            let text = || value.clone();
            let switch = || flag(value).ok_or_else(|| format!("{name} must be true or false, not {value:?}"));
            let is_first = url.parameter(name).is_some_and(|first| first == value);
            match name.as_str() {
                "global_keyprefix" => options.global_keyprefix = text(),
                "sep" => options.sep = text(),
                "priority_steps" => options.priority_steps = steps(value)?,
                "unacked_key" => options.unacked_key = text(),
                "unacked_index_key" => options.unacked_index_key = text(),
                "unacked_mutex_key" => options.unacked_mutex_key = text(),
                "unacked_mutex_expire" => options.unacked_mutex_expire = seconds()?,
                "unacked_restore_limit" => {
                    let limit = value.parse().ok().filter(|limit| *limit > 0);
                    options.unacked_restore_limit =
                        Some(limit.ok_or_else(|| format!("{name} must be a number above 0, not {value:?}"))?);
                }
                "visibility_timeout" => options.visibility_timeout = seconds()?,
                "fanout_prefix" => {
                    // As in kombu, true keeps the default prefix, false means none, and any other text is the prefix.
                    options.fanout_prefix = match flag(value) {
                        Some(true) => continue,
                        Some(false) => String::new(),
                        None => text(),
                    }
                }
                "fanout_patterns" => options.fanout_patterns = switch()?,
                "sentinel_fanout_compat" => options.sentinel_fanout_compat = switch()?,
                // If these two are repeated, their first value counts.
                QUEUE_EXPIRY if is_first => options.has_queue_expiry = switch()?,
                WIDE_WILDCARDS if is_first => options.has_wide_wildcards = switch()?,
                "queue_order_strategy" => options.queue_order_strategy = order(value)?,
                "socket_timeout" => options.socket_timeout = seconds()?,
                "socket_connect_timeout" => options.socket_connect_timeout = seconds()?,
                "client_name" => options.client_name = Some(text()),
                _ => {}
            }
        }
        Ok(options)
    }
}

fn order(value: &str) -> Result<Order, String> {
    match value {
        "round_robin" => Ok(Order::RoundRobin),
        "sorted" => Ok(Order::Sorted),
        "priority" => Ok(Order::Priority),
        _ => Err(format!("queue_order_strategy must be round_robin, sorted or priority, not {value:?}")),
    }
}

fn flag(value: &str) -> Option<bool> {
    match value.to_ascii_lowercase().as_str() {
        "true" | "1" | "yes" => Some(true),
        "false" | "0" | "no" => Some(false),
        _ => None,
    }
}

/// The steps must be in order, because kombu finds them by bisection.
fn steps(value: &str) -> Result<Vec<u8>, String> {
    let steps: Option<Vec<u8>> = value.split(',').map(|step| step.trim().parse().ok()).collect();
    steps.filter(|steps| steps.is_sorted_by(|one, next| one < next)).ok_or_else(|| {
        format!("priority_steps must be comma-separated numbers in ascending order, not {value:?}")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(query: &str) -> Result<Options, String> {
        Options::read(&BrokerUrl::parse(&format!("redis://h/0?{query}")).unwrap())
    }

    #[test]
    fn parameters_are_read_like_kombu_s_options() {
        let options = read(
            "visibility_timeout=0.5&priority_steps=0,%205&fanout_prefix=False&fanout_patterns=0&sep=:\
             &queue_order_strategy=sorted&global_keyprefix=me:&ssl_ca_certs=x&socket_timeout=2&unacked_restore_limit=7",
        )
        .unwrap();
        let expected = Options {
            visibility_timeout: Duration::from_millis(500),
            priority_steps: vec![0, 5],
            fanout_prefix: String::new(),
            fanout_patterns: false,
            sep: ":".to_owned(),
            queue_order_strategy: Order::Sorted,
            global_keyprefix: "me:".to_owned(),
            socket_timeout: Duration::from_secs(2),
            unacked_restore_limit: Some(7),
            ..Options::default()
        };
        assert_eq!(options, expected);
        assert_eq!(read("fanout_prefix=true&client_name="), Ok(Options::default()));
        assert_eq!(read("fanout_prefix=/x.").unwrap().fanout_prefix, "/x.");
    }

    #[test]
    fn invalid_values_are_refused() {
        for query in [
            "visibility_timeout=soon",
            "visibility_timeout=-1",
            "visibility_timeout=1e300",
            "priority_steps=9,0",
            "priority_steps=x",
            "fanout_patterns=maybe",
            "queue_order_strategy=random",
            "unacked_restore_limit=0",
        ] {
            let name = query.split('=').next().unwrap();
            assert!(read(query).unwrap_err().contains(name), "{query}");
        }
    }
}
