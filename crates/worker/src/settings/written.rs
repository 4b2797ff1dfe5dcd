//! The settings for which it matters whether the app has written them, even with their defaults.

use super::value::AppConf;

/// Which of them the app has written. Their released fields cannot show that. Only `policy.rs` reads this.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub(super) struct Written {
    pub recovery: bool,
    pub lost_after: bool,
    pub backoff: bool,
}

impl Written {
    pub fn in_app(conf: &impl AppConf) -> Self {
        Written {
            recovery: conf.has("celeriac_recovery"),
            lost_after: conf.has("celeriac_lost_after"),
            backoff: conf.has("celeriac_recovery_backoff"),
        }
    }

    pub fn note(&mut self, name: &str) {
        match name {
            "celeriac_recovery" => self.recovery = true,
            "celeriac_lost_after" => self.lost_after = true,
            "celeriac_recovery_backoff" => self.backoff = true,
            _ => {}
        }
    }
}
