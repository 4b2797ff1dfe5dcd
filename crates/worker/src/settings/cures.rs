//! The cures of the default that can change the outcome of a task, and the preset `celery`, which turns all of them off.
//!
//! The list is closed: a new mechanism with a trade-off is opt-in. `docs/reference/guarantees.md` shows this table.

use std::time::Duration;

use celeriac_protocol::Value;

use super::delivery::DeliveryMode;
use super::extra::ExtraConfig;

/// One way in which the default departs from Celery.
#[doc(hidden)]
#[derive(Debug)]
#[non_exhaustive]
pub struct Cure {
    pub name: &'static str,
    /// The setting that turns it off. `own_settings.py` reads those that [`ExtraConfig`] lacks.
    pub switch: &'static str,
    pub scope: Scope,
    pub cures: &'static str,
    pub hurts: &'static str,
}

/// The workers that have a cure.
#[doc(hidden)]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scope {
    All,
    /// Their broker can keep the recovery log.
    RecoveryLog,
    /// Their broker has a visibility timeout.
    Leases,
    RabbitMq,
    Sentinel,
    /// Their pool is one of celeriac's own.
    OwnPools,
    /// That pool has child processes.
    Children,
}

#[doc(hidden)]
pub const CURES: &[Cure] = &[
    Cure {
        name: "verdicts",
        switch: "celeriac_recovery",
        scope: Scope::RecoveryLog,
        cures: "If a worker dies, the tasks that it had already acknowledged fail, so their errbacks run \
                and their chords end.",
        hurts: "A worker that is frozen or cut off for longer than celeriac_lost_after counts as dead. Its tasks fail \
                although they still run.",
    },
    Cure {
        name: "early return",
        switch: "celeriac_early_return",
        scope: Scope::Leases,
        cures: "The messages of a dead worker return before the visibility timeout.",
        hurts: "A late-acknowledged task can start again while a lock that its killed run took has not \
                expired. It runs twice if its worker was only frozen or cut off.",
    },
    Cure {
        name: "renewed leases",
        switch: "celeriac_renew_leases",
        scope: Scope::Leases,
        cures: "A late-acknowledged task or a countdown that lasts longer than the visibility timeout runs \
                only once.",
        hurts: "A late-acknowledged task that hangs is not delivered to another worker.",
    },
    Cure {
        name: "skipped repeats",
        switch: "celeriac_skip_repeats",
        scope: Scope::All,
        cures: "A redelivered task waits for its first run, and is skipped if that succeeds. A task with a \
                countdown does not run if its stored state is REVOKED.",
        hurts: "If the first run hangs, the redelivered task keeps waiting. A new call that reuses a random \
                UUID as its id can be skipped by mistake.",
    },
    Cure {
        name: "fetching past countdowns",
        switch: "celeriac_fetch_past_countdowns",
        scope: Scope::RabbitMq,
        cures: "A worker still fetches other tasks when waiting countdowns fill its prefetch count.",
        hurts: "Each restart of a worker counts against the delivery limit of every countdown in a quorum queue.",
    },
    Cure {
        name: "shielded tasks",
        switch: "celeriac_shield_tasks",
        scope: Scope::Children,
        cures: "A running task finishes even if SIGTERM goes to all processes of its worker.",
        hurts: "A task that outlasts the grace period is killed without running its cleanup code, so it \
                does not release its locks.",
    },
    Cure {
        name: "held results",
        switch: "celeriac_hold_results",
        scope: Scope::OwnPools,
        cures: "A result is kept in memory during an outage of the result store, and is stored afterwards.",
        hurts: "A late-acknowledged task runs again if its worker ends before the result is stored.",
    },
    Cure {
        name: "fast paths",
        switch: "celeriac_fast_paths",
        scope: Scope::OwnPools,
        cures: "Short tasks cost less, and do not wait until the store confirms their results.",
        hurts: "A result that the store refuses is lost if the next task kills the process.",
    },
    Cure {
        name: "following Sentinel",
        switch: "celeriac_follow_sentinel",
        scope: Scope::Sentinel,
        cures: "A task does not wait forever for a silent master that Sentinel has replaced.",
        hurts: "The app's pending command to the old master fails, although that master might have answered \
                later.",
    },
];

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
        self.is_on(self.celeriac_skip_repeats)
    }

    /// Each cure, and whether it is on. `of_app` has the values that a Python app gives to the other switches.
    #[doc(hidden)]
    pub fn cures(&self, of_app: impl Fn(&str) -> Option<bool>) -> Vec<(&'static Cure, bool)> {
        CURES
            .iter()
            .map(|cure| (cure, self.is_on(self.choice(cure).or_else(|| of_app(cure.switch)))))
            .collect()
    }

    /// The log lines about the cures that the app has turned on again despite the preset.
    #[doc(hidden)]
    pub fn exceptions_to_preset(&self, of_app: impl Fn(&str) -> Option<bool>) -> Vec<String> {
        let cures = self.cures(of_app).into_iter().filter(|(_, is_on)| *is_on && self.has_preset());
        let line = |(Cure { name, switch, hurts, .. }, _): (&Cure, _)| {
            format!(
                "celeriac_delivery is \"celery\", but the app's settings turn {name} on ({switch}). {hurts}"
            )
        };
        cures.map(line).collect()
    }

    /// Applies the preset `celery` to the switches that are not set.
    #[doc(hidden)]
    #[must_use]
    pub fn with_preset(mut self) -> Self {
        if !self.has_preset() {
            return self;
        }
        let chosen = self.chosen();
        if !chosen.lost_after {
            self.celeriac_lost_after = Duration::ZERO;
        }
        // Both need it: the records of a dead judge are among its messages.
        if !self.celeriac_lost_after.is_zero() || chosen.recovery && self.celeriac_recovery {
            self.celeriac_early_return.get_or_insert(true);
        }
        for cure in CURES {
            if self.choice(cure).is_none() {
                let _ = self.set(cure.switch, "false"); // only Python has the others
            }
        }
        self
    }

    pub(crate) fn is_on(&self, switch: Option<bool>) -> bool {
        switch.unwrap_or(!self.has_preset())
    }

    pub(super) fn has_preset(&self) -> bool {
        self.celeriac_delivery == Some(DeliveryMode::Celery)
    }

    /// The value that the app has given to a switch.
    fn choice(&self, cure: &Cure) -> Option<bool> {
        let is_set = cure.switch != "celeriac_recovery" || self.chosen().recovery;
        match self.table().into_iter().find(|(name, _)| *name == cure.switch) {
            Some((_, Value::Bool(is_on))) if is_set => Some(is_on),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PRESET: (&str, &str) = ("celeriac_delivery", "celery");

    fn with(settings: &[(&str, &str)]) -> ExtraConfig {
        let mut config = ExtraConfig::default();
        settings.iter().for_each(|(name, value)| config.set(name, value).unwrap());
        config.with_preset()
    }

    fn names(config: &ExtraConfig, state: bool) -> Vec<&'static str> {
        let cures = config.cures(|_| None).into_iter();
        cures.filter(|(_, is_on)| *is_on == state).map(|(cure, _)| cure.name).collect()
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
    fn each_switch_turns_off_only_its_own_cure() {
        assert_eq!(names(&with(&[]), false), [""; 0]);
        for cure in CURES {
            let mut config = ExtraConfig::default();
            let is_of_python = config.set(cure.switch, "false").is_err();
            let cures = config.cures(|name| (is_of_python && name == cure.switch).then_some(false));
            let off: Vec<_> = cures.iter().filter(|(_, is_on)| !is_on).map(|(cure, _)| cure.name).collect();
            assert_eq!(off, [cure.name]);
        }
    }

    #[test]
    fn the_preset_turns_off_all_that_the_program_has_not_set() {
        let preset = with(&[PRESET]);
        assert_eq!((names(&preset, true), preset.exceptions_to_preset(|_| None)), (vec![], vec![]));
        assert!(!preset.celeriac_recovery && !preset.skips_repeats() && preset.celeriac_lost_after.is_zero());
        let own = with(&[PRESET, ("celeriac_lost_after", "300")]);
        assert_eq!((names(&own, true), own.celeriac_lost_after.as_secs()), (vec!["early return"], 300));
        assert_eq!(
            names(&with(&[PRESET, ("celeriac_recovery", "true")]), true),
            ["verdicts", "early return"]
        );
        assert_eq!(own.clone().with_preset().table(), own.table());
    }
}
