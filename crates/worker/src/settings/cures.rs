//! The *cures*: defects of Celery that a worker mends by default, although that can change the outcome of a task. Each has
//! a switch, and the *preset* `celeriac_delivery = "celery"` turns all of them off.
//!
//! `docs/reference/guarantees.md` shows this table.

use super::policy::Policy;

#[derive(Debug)]
pub struct Cure {
    pub name: &'static str,
    /// The setting that turns it off.
    pub switch: &'static str,
    pub is_on: fn(&Policy) -> bool,
    pub scope: Scope,
    /// For users: what it mends, and whom it can hurt.
    pub cures: &'static str,
    pub hurts: &'static str,
}

/// The workers that have a cure.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scope {
    All,
    /// Their broker can keep the recovery log.
    RecoveryLog,
    /// Their broker, or their second one, has ledgers.
    Ledgers,
    /// Their broker has a visibility timeout.
    Leases,
    RabbitMq,
    Sentinel,
    /// Their pool is one of celeriac's own.
    OwnPools,
    /// That pool has child processes.
    Children,
}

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
        cures: "A dead worker's prefetched early tasks, parts of chords and resumable tasks return before the \
                visibility timeout. A cloud's queue needs celeriac_restart_late_tasks.",
        hurts: "Such a part or resumable task can meet a lock that its killed run took. It runs twice if its worker \
                was only frozen or cut off, and so can the body of its chord.",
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
        cures: "A worker still fetches other tasks when waiting countdowns fill its prefetch count. It replaces \
                those that near a delivery limit by copies.",
        hurts: "A countdown runs twice if its worker dies or is cut off while it sends the copy.",
    },
    Cure {
        name: "shielded tasks",
        switch: "celeriac_shield_tasks",
        is_on: |policy| policy.shields_tasks,
        scope: Scope::Children,
        cures: "A running task finishes even if SIGTERM goes to all processes of its worker, unless it \
                would run again anyway.",
        hurts: "A task that outlasts the grace period is killed without its cleanup code. Celery would have failed it.",
    },
    Cure {
        name: "held results",
        switch: "celeriac_hold_results",
        is_on: |policy| policy.holds_results,
        scope: Scope::All,
        cures: "A result or a message that a server refuses at the end of a task waits in the worker, and \
                the broker confirms what tasks send.",
        hurts: "A late-acknowledged task runs again if its worker ends before its writes are made. A \
                message runs twice if only its confirm is lost.",
    },
    Cure {
        name: "fast paths",
        switch: "celeriac_fast_paths",
        is_on: |policy| policy.has_fast_paths,
        scope: Scope::OwnPools,
        cures: "Short tasks cost less, and do not wait until the store confirms their results.",
        hurts: "If the store refuses a result, it is stored only after the next task.",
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
    Cure {
        name: "kept revokes",
        switch: "celeriac_keep_revokes",
        is_on: |policy| policy.keeps_revokes,
        scope: Scope::Ledgers,
        cures: "The revoke of a random id and the pause of a queue outlast all workers.",
        hurts: "A new call that reuses a revoked UUID as its id does not run, also after a restart.",
    },
    Cure {
        name: "waiting for unknown tasks",
        switch: "celeriac_wait_for_unknown",
        is_on: |policy| !policy.wait_for_unknown.is_zero(),
        scope: Scope::All,
        cures: "A task that reaches an old worker during a deploy waits for one that has it.",
        hurts: "A call with a misspelled name fails only after that wait.",
    },
];

impl Cure {
    /// The value of its switch that turns it off, in Python.
    pub fn off(&self) -> &'static str {
        if self.switch == "celeriac_wait_for_unknown" { "0" } else { "False" }
    }
}

impl Policy {
    /// The cures that are on.
    pub fn cures(&self) -> impl Iterator<Item = &'static Cure> {
        CURES.iter().filter(|cure| (cure.is_on)(self))
    }

    /// The log lines about the cures that the app has turned on again despite the preset.
    pub fn exceptions_to_preset(&self) -> Vec<String> {
        let line = |cure: &Cure| {
            let Cure { name, switch, hurts, .. } = cure;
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
    use crate::settings::Config;
    use crate::settings::policy::tests::policy;

    const PRESET: (&str, &str) = ("celeriac_delivery", "celery");

    #[test]
    fn a_mode_may_have_blanks_and_capitals() {
        assert!(!policy(&[("celeriac_delivery", " Standard")]).is_adaptive);
        let error = Config::default().set("celeriac_delivery", "fast").unwrap_err();
        assert!(error.to_string().contains("expected standard, celery or adaptive"), "{error}");
    }

    #[test]
    fn each_switch_turns_off_only_its_own_cure() {
        for cure in CURES {
            let policy = policy(&[(cure.switch, cure.off())]);
            let off = CURES.iter().filter(|other| !(other.is_on)(&policy));
            assert_eq!(Vec::from_iter(off.map(|other| other.name)), [cure.name]);
        }
    }

    #[test]
    fn the_switches_restore_the_standard_delivery_under_the_preset() {
        let on = |cure: &Cure| (cure.switch, if cure.off() == "0" { "600" } else { "true" });
        let restored = policy(&Vec::from_iter(CURES.iter().map(on).chain([PRESET])));
        assert_eq!(Policy { has_preset: false, ..restored }, policy(&[("celeriac_delivery", "standard")]));
    }

    #[test]
    fn what_is_gone_is_refused_by_name() {
        for (name, value, reason) in [
            ("celeriac_recovery", "default", "expected true or false"),
            ("celeriac_rebalance_quorum", "true", "this setting is gone"),
        ] {
            let error = Config::default().set(name, value).unwrap_err().to_string();
            assert!(error.starts_with(&format!("{name}: {reason}")), "{error}");
        }
    }

    #[test]
    fn only_exceptions_to_the_preset_get_a_warning() {
        for settings in [&[][..], &[PRESET], &[("celeriac_recovery", "true")]] {
            assert_eq!(policy(settings).exceptions_to_preset(), [""; 0]);
        }
        let lines = policy(&[PRESET, ("celeriac_early_return", "true")]).exceptions_to_preset();
        assert!(matches!(&lines[..], [line] if line.contains("turn early return on")), "{lines:?}");
    }
}
