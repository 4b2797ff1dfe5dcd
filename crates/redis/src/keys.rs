//! The keys of queues, bindings and leases, named as kombu names them (`kombu/transport/redis.py`,
//! `kombu/transport/virtual/exchange.py`), and those of celeriac's own.

use std::fmt::Write;

use celeriac_broker::ExchangeKind;

use crate::channels::{Channels, escape_glob};
use crate::namespace::{NAMESPACES, Namespace, is_own_key};
use crate::options::Options;

/// kombu treats every higher priority as this one, and every negative one as 0.
const MAX_PRIORITY: u8 = 9;

#[derive(Debug, Clone)]
pub(crate) struct Keys {
    pub options: Options,
    pub channels: Channels,
    /// The prefix of celeriac's own keys, which depends on what the user's ACL permits.
    pub namespace: Namespace,
    /// Whether the ACL permits `_kombu.binding_deadlines`, by which bindings expire since kombu 5.7.
    pub has_deadlines: bool,
}

impl Keys {
    pub(crate) fn new(options: Options, database: i64, is_sentinel: bool) -> Self {
        let channels = Channels::new(&options, database, is_sentinel);
        Keys { options, channels, namespace: NAMESPACES[0], has_deadlines: true }
    }

    /// The priority step of a message: each step has a list of its own.
    pub(crate) fn step(&self, priority: Option<u8>) -> u8 {
        let priority = priority.unwrap_or(0).min(MAX_PRIORITY);
        let steps = &self.options.priority_steps;
        // Below the first step kombu gets the index -1, which is the last step.
        let above = steps.partition_point(|step| *step <= priority);
        let index = above.checked_sub(1).unwrap_or(steps.len().saturating_sub(1));
        steps.get(index).copied().unwrap_or(0)
    }

    /// The lists of a queue, in the order in which they are served.
    pub(crate) fn lists(&self, queue: &str) -> impl Iterator<Item = String> {
        self.options.priority_steps.iter().map(move |step| self.list(queue, *step))
    }

    pub(crate) fn list(&self, queue: &str, step: u8) -> String {
        let Options { global_keyprefix, sep, .. } = &self.options;
        match step {
            0 => format!("{global_keyprefix}{queue}"),
            step => format!("{global_keyprefix}{queue}{sep}{step}"),
        }
    }

    /// A key of celeriac's own.
    pub(crate) fn own(&self, name: &str) -> String {
        format!("{}{}{name}", self.options.global_keyprefix, self.namespace.key_prefix)
    }

    /// The set of the sessions that consume a queue. It is deleted with the queue.
    pub(crate) fn consumers(&self, queue: &str) -> String {
        self.own(&format!("consumers.{queue}"))
    }

    /// The set of the queues that a connection (an *owner*) consumes, or that are deleted when it ends.
    pub(crate) fn owned(&self, owner: &str) -> String {
        self.own(&format!("owner.{owner}"))
    }

    /// The list into which `BRPOPLPUSH` moves a message for a waiting session, until a script leases it.
    pub(crate) fn handover(&self, queue: &str) -> String {
        self.own(&format!("handover.{queue}"))
    }

    /// The hash of leased messages.
    pub(crate) fn unacked(&self) -> String {
        self.prefixed(&self.options.unacked_key)
    }

    /// The sorted set of the leases' times.
    pub(crate) fn unacked_index(&self) -> String {
        self.prefixed(&self.options.unacked_index_key)
    }

    /// The exchange of a binding table; `None` for any other key.
    pub(crate) fn exchange_of<'a>(&self, key: &'a str) -> Option<&'a str> {
        let key = key.strip_prefix(&self.options.global_keyprefix)?;
        key.strip_prefix("_kombu.binding.").filter(|_| !is_own_key(key))
    }

    /// A key of kombu's.
    pub(crate) fn prefixed(&self, name: &str) -> String {
        format!("{}{name}", self.options.global_keyprefix)
    }

    /// A glob that matches only this key of kombu's.
    pub(crate) fn glob(&self, name: &str) -> String {
        escape_glob(&self.prefixed(name))
    }

    /// The pattern of a binding in kombu's table: for topic exchanges the regular expression by which Python matches,
    /// otherwise empty.
    pub(crate) fn binding_pattern(&self, kind: ExchangeKind, binding_key: &str) -> String {
        if kind != ExchangeKind::Topic {
            return String::new();
        }
        let words = binding_key.split('.').map(|word| match word {
            "*" if self.options.has_wide_wildcards => r".*?[^\.]".to_owned(),
            "*" => r"[^\.]+".to_owned(),
            "#" => ".*?".to_owned(),
            word => escape_regex(word),
        });
        format!("^{}$", words.collect::<Vec<_>>().join(r"\."))
    }

    /// Lua code that defines the key names and priority steps as constants. It precedes the scripts.
    pub(crate) fn lua(&self) -> String {
        let Options { global_keyprefix, sep, priority_steps, .. } = &self.options;
        let steps = priority_steps.iter().map(u8::to_string).collect::<Vec<_>>().join(", ");
        let mut lua = format!("local STEPS = {{ {steps} }}\nlocal HAS_DEADLINES = {}\n", self.has_deadlines);
        for (name, value) in [
            ("PREFIX", global_keyprefix),
            ("OWN", &self.own("")),
            ("SEP", sep),
            ("UNACKED", &self.unacked()),
            ("INDEX", &self.unacked_index()),
        ] {
            lua.push_str(&format!("local {name} = '"));
            // Every byte is escaped, so no value can end its string.
            for byte in value.bytes() {
                let _ = write!(lua, "\\{byte:03}");
            }
            lua.push_str("'\n");
        }
        lua
    }
}

/// As `re.escape` of Python, except for `*` and `#`.
fn escape_regex(word: &str) -> String {
    word.chars().fold(String::new(), |mut escaped, letter| {
        match letter {
            letter if letter.is_alphanumeric() || "*#".contains(letter) => escaped.push(letter),
            '\0' => escaped.push_str("\\000"),
            letter => {
                escaped.push('\\');
                escaped.push(letter);
            }
        }
        escaped
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn keys(change: impl FnOnce(&mut Options)) -> Keys {
        let mut options = Options::default();
        change(&mut options);
        Keys::new(options, 7, true)
    }

    #[test]
    fn steps_are_found_like_kombu_s() {
        let keys_of = |steps: &[u8]| keys(|options| options.priority_steps = steps.to_vec());
        for (steps, priority, step) in [
            (&[0, 3, 6, 9][..], None, 0),
            (&[0, 3, 6, 9], Some(0), 0),
            (&[0, 3, 6, 9], Some(2), 0),
            (&[0, 3, 6, 9], Some(3), 3),
            (&[0, 3, 6, 9], Some(8), 6),
            (&[0, 3, 6, 9], Some(255), 9),
            (&[2, 5], Some(1), 5),
            (&[2, 5], Some(4), 2),
        ] {
            assert_eq!(keys_of(steps).step(priority), step, "{steps:?} {priority:?}");
        }
        let lists: Vec<_> = keys(|options| options.global_keyprefix = "p:".to_owned()).lists("q").collect();
        assert_eq!(lists, ["p:q", "p:q\x06\x163", "p:q\x06\x166", "p:q\x06\x169"]);
    }

    #[test]
    fn topics_have_kombu_s_expressions() {
        for (key, pattern) in
            [("worker.*", r"^worker\.[^\.]+$"), ("#", "^.*?$"), ("a_b.#.ü", r"^a\_b\..*?\.ü$"), ("", "^$")]
        {
            assert_eq!(keys(|_| {}).binding_pattern(ExchangeKind::Topic, key), pattern);
        }
        assert_eq!(keys(|_| {}).binding_pattern(ExchangeKind::Direct, "a.*"), "");
        let wide = keys(|options| options.has_wide_wildcards = true);
        assert_eq!(wide.binding_pattern(ExchangeKind::Topic, "a.*"), r"^a\..*?[^\.]$");
    }

    #[test]
    fn values_cannot_end_their_lua_string() {
        let lua = keys(|options| options.global_keyprefix = "'\\\n".to_owned()).lua();
        assert!(lua.contains(r"local PREFIX = '\039\092\010'"), "{lua}");
    }
}
