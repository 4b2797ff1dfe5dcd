//! The settings for which it matters whether the app has set them, even to their defaults.

/// Which of them the app has set.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub(crate) struct Chosen {
    pub recovery: bool,
    pub lost_after: bool,
    pub backoff: bool,
}

impl Chosen {
    pub(super) fn note(&mut self, is_set: impl Fn(&str) -> bool) {
        self.recovery |= is_set("celeriac_recovery");
        self.lost_after |= is_set("celeriac_lost_after");
        self.backoff |= is_set("celeriac_recovery_backoff");
    }
}
