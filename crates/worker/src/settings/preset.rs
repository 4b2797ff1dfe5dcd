//! What the switch `celeriac_delivery` means together with the other settings.

use std::time::Duration;

use super::delivery::DeliveryMode;
use super::extra::ExtraConfig;

impl ExtraConfig {
    /// Whether a worker may hold other messages than Celery's would.
    #[doc(hidden)]
    pub fn is_adaptive(&self) -> bool {
        self.celeriac_rebalance_quorum
            || matches!(self.celeriac_delivery, None | Some(DeliveryMode::Adaptive))
    }

    /// Whether a worker avoids a second run of a task where it can prove that none is needed.
    #[doc(hidden)]
    pub fn skips_repeats(&self) -> bool {
        self.celeriac_delivery != Some(DeliveryMode::Celery)
    }

    /// Applies the preset `celery` to the switches that are not set. `own_settings.py` does that for a Python app.
    #[doc(hidden)]
    #[must_use]
    pub fn with_preset(mut self) -> Self {
        if self.celeriac_delivery != Some(DeliveryMode::Celery) {
            return self;
        }
        let chosen = self.chosen();
        self.celeriac_recovery &= chosen.recovery;
        if !chosen.lost_after {
            self.celeriac_lost_after = Duration::ZERO;
        }
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with(settings: &[(&str, &str)]) -> ExtraConfig {
        let mut config = ExtraConfig::default();
        settings.iter().for_each(|(name, value)| config.set(name, value).unwrap());
        config.with_preset()
    }

    #[test]
    fn a_program_is_adaptive_unless_it_chooses_another_mode() {
        assert!(with(&[]).is_adaptive());
        assert!(!with(&[("celeriac_delivery", " Standard")]).is_adaptive());
        assert!(
            with(&[("celeriac_delivery", "standard"), ("celeriac_rebalance_quorum", "true")]).is_adaptive()
        );
        let error = ExtraConfig::default().set("celeriac_delivery", "fast").unwrap_err();
        assert!(error.to_string().contains("expected standard, celery or adaptive"), "{error}");
    }

    #[test]
    fn the_preset_leaves_what_the_program_has_set() {
        let preset = with(&[("celeriac_delivery", "celery")]);
        assert!(!preset.celeriac_recovery && !preset.skips_repeats() && preset.celeriac_lost_after.is_zero());
        let own = with(&[("celeriac_delivery", "celery"), ("celeriac_lost_after", "300")]);
        assert_eq!(own.celeriac_lost_after, Duration::from_secs(300));
        assert!(with(&[("celeriac_delivery", "celery"), ("celeriac_recovery", "true")]).celeriac_recovery);
    }
}
