//! The settings for which it matters whether the app has written them, even with their defaults.

use super::cure_mode::CureMode;
use super::value::AppConf;

/// Which of them the app has written. Their released fields cannot show that. Only `policy.rs` reads this.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub(super) struct Written {
    pub recovery: Option<CureMode>,
    pub lost_after: bool,
    pub backoff: bool,
    pub keep_revokes: bool,
    pub wait_for_unknown: bool,
}

impl Written {
    pub fn in_app(conf: &impl AppConf) -> Self {
        Written {
            recovery: conf.has("celeriac_recovery").then(|| CureMode::in_app(conf, "celeriac_recovery")),
            lost_after: conf.has("celeriac_lost_after"),
            backoff: conf.has("celeriac_recovery_backoff"),
            keep_revokes: conf.has("celeriac_keep_revokes"),
            wait_for_unknown: conf.has("celeriac_wait_for_unknown"),
        }
    }

    /// Notes a setting, and returns the text for its field.
    pub fn note<'a>(&mut self, name: &str, text: &'a str) -> Result<&'a str, String> {
        match name {
            "celeriac_recovery" => {
                let mode = self.recovery.insert(CureMode::parse(text)?);
                return Ok(if *mode == CureMode::Off { "false" } else { "true" });
            }
            "celeriac_lost_after" => self.lost_after = true,
            "celeriac_recovery_backoff" => self.backoff = true,
            "celeriac_keep_revokes" => self.keep_revokes = true,
            "celeriac_wait_for_unknown" => self.wait_for_unknown = true,
            _ => {}
        }
        Ok(text)
    }
}
