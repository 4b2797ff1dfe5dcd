//! The channels of fan-out exchanges, named as kombu names them (`kombu/transport/redis.py`).

use crate::options::Options;

#[derive(Debug, Clone)]
pub(crate) struct Channels {
    key_prefix: String,
    fanout_prefix: String,
    /// The prefix of the *old* channels: behind sentinels, kombu before 5.4 left `{db}` unreplaced. It is set with
    /// `sentinel_fanout_compat`, under which messages go to the old and the current channel.
    old_fanout_prefix: Option<String>,
    /// Whether the routing key is part of the name, so that a subscriber chooses by a pattern.
    pub has_patterns: bool,
}

/// What a binding of a fan-out exchange subscribes to.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) enum Channel {
    Exact(String),
    /// All channels that match a glob.
    Pattern(String),
}

impl Channels {
    pub(crate) fn new(options: &Options, database: i64, is_sentinel: bool) -> Self {
        let fanout_prefix = options.fanout_prefix.replace("{db}", &database.to_string());
        let is_compatible = is_sentinel && options.sentinel_fanout_compat;
        let old = Some(&options.fanout_prefix).filter(|old| is_compatible && **old != fanout_prefix);
        Channels {
            key_prefix: options.global_keyprefix.clone(),
            old_fanout_prefix: old.cloned(),
            fanout_prefix,
            has_patterns: options.fanout_patterns,
        }
    }

    /// The channel to which an exchange publishes.
    pub(crate) fn name(&self, exchange: &str, routing_key: &str) -> String {
        let mut channel = format!("{}{}{exchange}", self.key_prefix, self.fanout_prefix);
        if !routing_key.is_empty() && self.has_routing_keys(exchange) {
            channel.push('/');
            channel.push_str(routing_key);
        }
        channel
    }

    /// What a binding subscribes to. `*` and `#` both match any text, as in kombu.
    pub(crate) fn subscription(&self, exchange: &str, binding_key: &str) -> Channel {
        let key = if self.has_routing_keys(exchange) { binding_key } else { "" };
        if !key.contains(['*', '#']) {
            return Channel::Exact(self.name(exchange, key));
        }
        let base = escape_glob(&self.name(exchange, ""));
        Channel::Pattern(format!("{base}/{}", escape_glob(key).replace('#', "*").replace("\\*", "*")))
    }

    /// celeriac's own exchanges need no patterns. On one channel, each worker would get what is meant for any other.
    fn has_routing_keys(&self, exchange: &str) -> bool {
        self.has_patterns || exchange.starts_with("celeriac.")
    }

    /// Whether old channels are used too, so that a message may arrive twice.
    pub(crate) fn has_old_names(&self) -> bool {
        self.old_fanout_prefix.is_some()
    }

    /// The old name of a channel, if old channels are used.
    pub(crate) fn old_name(&self, channel: &str) -> Option<String> {
        self.rename(channel, &self.fanout_prefix, self.old_fanout_prefix.as_ref()?)
    }

    /// The old channels of a subscription, if old channels are used.
    pub(crate) fn old_subscription(&self, channel: &Channel) -> Option<Channel> {
        self.rename_subscription(channel, &self.fanout_prefix, self.old_fanout_prefix.as_ref()?)
    }

    /// Translates a subscription to old channels into one to the current channels; `None` for any other subscription.
    pub(crate) fn current_subscription(&self, channel: &Channel) -> Option<Channel> {
        self.rename_subscription(channel, self.old_fanout_prefix.as_ref()?, &self.fanout_prefix)
    }

    fn rename_subscription(&self, channel: &Channel, from: &str, to: &str) -> Option<Channel> {
        Some(match channel {
            Channel::Exact(name) => Channel::Exact(self.rename(name, from, to)?),
            Channel::Pattern(glob) => {
                let prefix = &self.key_prefix;
                let rest = glob.strip_prefix(&escape_glob(&format!("{prefix}{from}")))?;
                Channel::Pattern(format!("{}{rest}", escape_glob(&format!("{prefix}{to}"))))
            }
        })
    }

    fn rename(&self, channel: &str, from: &str, to: &str) -> Option<String> {
        let prefix = &self.key_prefix;
        let rest = channel.strip_prefix(prefix.as_str())?.strip_prefix(from)?;
        Some(format!("{prefix}{to}{rest}"))
    }
}

/// Escapes a text so that a glob matches only it.
pub(crate) fn escape_glob(text: &str) -> String {
    text.chars().fold(String::new(), |mut escaped, letter| {
        if r"*?[]\".contains(letter) {
            escaped.push('\\');
        }
        escaped.push(letter);
        escaped
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn channels(change: impl FnOnce(&mut Options)) -> Channels {
        let mut options = Options::default();
        change(&mut options);
        Channels::new(&options, 7, true)
    }

    #[test]
    fn channels_are_named_like_kombu_s() {
        let with_prefix = channels(|options| options.global_keyprefix = "p:".to_owned());
        assert_eq!(with_prefix.name("celery.pidbox", ""), "p:/7.celery.pidbox");
        let plain = channels(|_| {});
        assert_eq!(plain.name("celeryev", "worker.online"), "/7.celeryev/worker.online");
        for (key, channel) in [
            ("", Channel::Exact("/7.ev".to_owned())),
            ("lead", Channel::Exact("/7.ev/lead".to_owned())),
            ("worker.*", Channel::Pattern("/7.ev/worker.*".to_owned())),
            ("worker.#", Channel::Pattern("/7.ev/worker.*".to_owned())),
            ("#", Channel::Pattern("/7.ev/*".to_owned())),
            ("[a].#", Channel::Pattern(r"/7.ev/\[a\].*".to_owned())),
        ] {
            assert_eq!(plain.subscription("ev", key), channel, "{key}");
        }
        let without_keys = channels(|options| options.fanout_patterns = false);
        assert_eq!(without_keys.name("ev", "worker.online"), "/7.ev");
        assert_eq!(without_keys.subscription("ev", "worker.#"), Channel::Exact("/7.ev".to_owned()));
        assert_eq!(
            without_keys.subscription("celeriac.c", "lead"),
            Channel::Exact("/7.celeriac.c/lead".to_owned())
        );
        assert_eq!(channels(|options| options.fanout_prefix.clear()).name("ev", ""), "ev");
    }

    #[test]
    fn old_channels_are_those_of_kombu_before_5_4() {
        let mut options = Options {
            global_keyprefix: "p*:".to_owned(),
            sentinel_fanout_compat: true,
            ..Options::default()
        };
        let channels = Channels::new(&options, 7, true);
        let channel = channels.name("ev", "a");
        assert_eq!(channels.old_name(&channel).as_deref(), Some("p*:/{db}.ev/a"));
        for (key, old) in
            [("a", Channel::Exact("p*:/{db}.ev/a".into())), ("#", Channel::Pattern(r"p\*:/{db}.ev/*".into()))]
        {
            let current = channels.subscription("ev", key);
            assert_eq!(channels.old_subscription(&current).as_ref(), Some(&old));
            assert_eq!(channels.current_subscription(&old), Some(current.clone()));
            assert_eq!(channels.current_subscription(&current), None);
        }
        let without_sentinels = Channels::new(&options, 7, false);
        assert!(without_sentinels.old_name(&channel).is_none() && !without_sentinels.has_old_names());
        options.sentinel_fanout_compat = false;
        assert!(!Channels::new(&options, 7, true).has_old_names());
    }
}
