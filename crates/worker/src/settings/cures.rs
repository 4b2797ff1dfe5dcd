//! The cures of the default that can change the outcome of a task, and the preset `celery`, which turns all of them off.
//!
//! The list is closed: a new mechanism with a trade-off is opt-in. `docs/reference/guarantees.md` shows this table.

use super::policy::Policy;

/// One way in which the default departs from Celery.
#[doc(hidden)]
#[derive(Debug)]
#[non_exhaustive]
pub struct Cure {
    pub name: &'static str,
    /// The setting that turns it off.
    pub switch: &'static str,
    pub is_on: fn(&Policy) -> bool,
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
        is_on: |policy| policy.recovers,
        scope: Scope::RecoveryLog,
        cures: "If a worker dies, the tasks that it had already acknowledged fail, so their errbacks run \
                and their chords end.",
        hurts: "A worker that is frozen or cut off for longer than celeriac_lost_after counts as dead. Its tasks fail \
                although they still run.",
    },
    Cure {
        name: "early return",
        switch: "celeriac_early_return",
        is_on: |policy| policy.returns_early,
        scope: Scope::Leases,
        cures: "The messages of a dead worker return before the visibility timeout.",
        hurts: "A late-acknowledged task can start again while a lock that its killed run took has not \
                expired. It runs twice if its worker was only frozen or cut off.",
    },
    Cure {
        name: "renewed leases",
        switch: "celeriac_renew_leases",
        is_on: |policy| policy.renews_leases,
        scope: Scope::Leases,
        cures: "A late-acknowledged task or a countdown that lasts longer than the visibility timeout runs \
                only once.",
        hurts: "A late-acknowledged task that hangs is not delivered to another worker.",
    },
    Cure {
        name: "skipped repeats",
        switch: "celeriac_skip_repeats",
        is_on: |policy| policy.skips_repeats,
        scope: Scope::All,
        cures: "A redelivered task waits for its first run, and is skipped if that succeeds. A task with a \
                countdown does not run if its stored state is REVOKED.",
        hurts: "If the first run hangs, the redelivered task keeps waiting. A new call that reuses a random \
                UUID as its id can be skipped by mistake.",
    },
    Cure {
        name: "fetching past countdowns",
        switch: "celeriac_fetch_past_countdowns",
        is_on: |policy| policy.fetches_past_countdowns,
        scope: Scope::RabbitMq,
        cures: "A worker still fetches other tasks when waiting countdowns fill its prefetch count.",
        hurts: "Each restart of a worker counts against the delivery limit of every countdown in a quorum queue.",
    },
    Cure {
        name: "shielded tasks",
        switch: "celeriac_shield_tasks",
        is_on: |policy| policy.shields_tasks,
        scope: Scope::Children,
        cures: "A running task finishes even if SIGTERM goes to all processes of its worker.",
        hurts: "A task that outlasts the grace period is killed without running its cleanup code, so it \
                does not release its locks.",
    },
    Cure {
        name: "held results",
        switch: "celeriac_hold_results",
        is_on: |policy| policy.holds_results,
        scope: Scope::OwnPools,
        cures: "A result is kept in memory during an outage of the result store, and is stored afterwards.",
        hurts: "A late-acknowledged task runs again if its worker ends before the result is stored.",
    },
    Cure {
        name: "fast paths",
        switch: "celeriac_fast_paths",
        is_on: |policy| policy.has_fast_paths,
        scope: Scope::OwnPools,
        cures: "Short tasks cost less, and do not wait until the store confirms their results.",
        hurts: "A result that the store refuses is lost if the next task kills the process.",
    },
    Cure {
        name: "following Sentinel",
        switch: "celeriac_follow_sentinel",
        is_on: |policy| policy.follows_sentinel,
        scope: Scope::Sentinel,
        cures: "A task does not wait forever for a silent master that Sentinel has replaced.",
        hurts: "The app's pending command to the old master fails, although that master might have answered \
                later.",
    },
];

impl Policy {
    /// The cures that are on.
    pub fn cures(&self) -> impl Iterator<Item = &'static Cure> {
        CURES.iter().filter(|cure| (cure.is_on)(self))
    }

    /// The log lines about the cures that the app has turned on again despite the preset.
    pub fn exceptions_to_preset(&self) -> Vec<String> {
        let line = |Cure { name, switch, hurts, .. }: &Cure| {
            format!(
                "celeriac_delivery is \"celery\", but the app's settings turn {name} on ({switch}). {hurts}"
            )
        };
        self.cures().filter(|_| self.has_preset).map(line).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::settings::{ExtraConfig, PythonOnlyConfig};

    const PRESET: (&str, &str) = ("celeriac_delivery", "celery");

    fn policy(settings: &[(&str, &str)]) -> Policy {
        let (mut config, mut python) = (ExtraConfig::default(), PythonOnlyConfig::default());
        for (name, text) in settings {
            python.set(name, text).or_else(|_| config.set(name, text)).unwrap();
        }
        Policy::new(&config, Some(&python))
    }

    #[test]
    fn a_mode_may_have_blanks_and_capitals() {
        assert!(!policy(&[("celeriac_delivery", " Standard")]).is_adaptive);
        let error = ExtraConfig::default().set("celeriac_delivery", "fast").unwrap_err();
        assert!(error.to_string().contains("expected standard, celery or adaptive"), "{error}");
    }

    #[test]
    fn each_switch_turns_off_only_its_own_cure() {
        for cure in CURES {
            let policy = policy(&[(cure.switch, "false")]);
            let off = CURES.iter().filter(|other| !(other.is_on)(&policy));
            assert_eq!(Vec::from_iter(off.map(|other| other.name)), [cure.name]);
        }
    }

    #[test]
    fn only_exceptions_to_the_preset_get_a_warning() {
        for settings in [&[][..], &[PRESET], &[("celeriac_recovery", "true")]] {
            assert_eq!(policy(settings).exceptions_to_preset(), [""; 0]);
        }
        let lines = policy(&[PRESET, ("celeriac_lost_after", "300")]).exceptions_to_preset();
        assert!(matches!(&lines[..], [line] if line.contains("turn early return on")), "{lines:?}");
    }
}
