//! Where celeriac keeps its own keys. A user who is restricted to Celery's keys may not use `celeriac.*`, so a
//! connection takes the first namespace that its user may use.
//!
//! Connections of different namespaces share what they share with Python: queues, bindings and leases. They do not see
//! each other's heartbeats (`owner/foreign.rs`). An *owner* is a connection that holds leases.

/// The names of celeriac's own keys, and of the owners that are registered there.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Namespace {
    /// Precedes the keys, after `global_keyprefix`.
    pub key_prefix: &'static str,
    /// Precedes the names of owners, and so the tags of their leases. It shows in which namespace an owner is registered.
    pub owner_prefix: &'static str,
    /// Matches the tags of leases of the other namespaces.
    pub foreign_tags: &'static str,
}

/// The namespaces for the ACL patterns `~celeriac.*`, `~_kombu.binding*` and `~_kombu.binding.*`. The third comes last
/// because its keys look like binding tables to other programs.
pub(crate) const NAMESPACES: [Namespace; 3] = [
    Namespace { key_prefix: "celeriac.", owner_prefix: "celeriac-", foreign_tags: "celeriac[23]-*" },
    Namespace {
        key_prefix: "_kombu.binding_celeriac.",
        owner_prefix: "celeriac2-",
        foreign_tags: "celeriac[^2]*",
    },
    Namespace {
        key_prefix: "_kombu.binding._celeriac.",
        owner_prefix: "celeriac3-",
        foreign_tags: "celeriac[^3]*",
    },
];

/// The owner of a lease, in any namespace; `None` for a lease of Python's.
pub(crate) fn owner_of(tag: &str) -> Option<&str> {
    let is_owned = NAMESPACES.iter().any(|namespace| tag.starts_with(namespace.owner_prefix));
    tag.split('.').next().filter(|_| is_owned)
}

/// Whether a key, without `global_keyprefix`, is one of celeriac's own.
pub(crate) fn is_own_key(key: &str) -> bool {
    NAMESPACES.iter().any(|namespace| key.starts_with(namespace.key_prefix))
}
