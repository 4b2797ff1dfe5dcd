//! The rules that a worker follows. [`Policy::new`] resolves them once, for the messenger and for Python.

use std::time::Duration;

use celeriac_protocol::{Value, to_value};
use serde::Serialize;

use super::cure_mode::CureMode;
use super::delivery::DeliveryMode;
use super::extra::{ExtraConfig, PythonOnlyConfig};

/// The rules that a worker follows. `docs/reference/guarantees.md` lists them under these names, and
/// `python/celeriac/compat/policy.py` has those that Python uses.
#[doc(hidden)]
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Policy {
    /// The delivery is `celery`, so a cure is on only if the app asks for it.
    #[serde(skip)]
    pub has_preset: bool,
    /// The worker may hold other messages than Celery's would.
    pub is_adaptive: bool,
    /// That includes the messages of quorum queues.
    pub adapts_quorum_queues: bool,
    /// Workers record their long tasks, and others fail or recover these after a death.
    pub recovers: bool,
    /// The silence after which a worker counts as dead. With zero, only a certain death counts.
    #[serde(skip)]
    pub lost_after: Duration,
    /// How long an unknown task waits for a worker that has it.
    #[serde(skip)]
    pub wait_for_unknown: Duration,
    /// A dead worker's task fails although no stored result would show that it has ended.
    pub fails_when_unsure: bool,
    /// It fails although its queue may hold another call with the same id.
    pub fails_despite_backlog: bool,
    /// A redelivered task waits for its first run even if it cannot be skipped afterwards. Otherwise it would not wait,
    /// because it would miss the lock that the first run holds, and do the work again.
    pub always_waits: bool,
    /// It waits until a silent worker counts as dead, instead of a few seconds.
    pub waits_for_silent_workers: bool,
    /// The app has asked for protection from tasks that kill workers.
    pub guards_against_poison: bool,
    /// The messages of a dead worker return before the visibility timeout.
    pub returns_early: bool,
    /// Its late tasks start again then too, although a lock of their killed run may not have expired.
    pub restarts_early: bool,
    /// The worker keeps its messages beyond the visibility timeout.
    pub renews_leases: bool,
    /// A redelivered task is skipped if its first run has provably done the work.
    pub skips_repeats: bool,
    /// The worker fetches further tasks while countdowns fill its prefetch count.
    pub fetches_past_countdowns: bool,
    /// A SIGTERM that goes to all processes does not reach the tasks.
    pub shields_tasks: bool,
    /// Results stay in memory while their store is unreachable.
    pub holds_results: bool,
    /// A task that needs an answer from the store waits for it at the start of an outage.
    pub tasks_wait_for_store: bool,
    /// Slow functions of Celery are replaced.
    pub has_fast_paths: bool,
    /// Late tasks do not wait for their results to be stored either. Before Celery 5.7, nor do the parts of chords.
    pub defers_late_results: bool,
    /// The app's connections to a master that Sentinel has replaced are closed.
    pub follows_sentinel: bool,
    /// The revokes of random ids last, and the broker keeps them and the pauses of queues.
    #[serde(skip)]
    pub keeps_revokes: bool,
}

impl Policy {
    /// The policy of these settings. A Rust program has no `python`, and none of the cures that belong to it.
    pub fn new(config: &ExtraConfig, python: Option<&PythonOnlyConfig>) -> Self {
        let (written, defaults) = (config.written, ExtraConfig::default());
        let has_preset = config.celeriac_delivery == Some(DeliveryMode::Celery);
        let is_adaptive = config.celeriac_rebalance_quorum
            || matches!(config.celeriac_delivery, None | Some(DeliveryMode::Adaptive));
        let is_on = |switch: Option<bool>| switch.unwrap_or(!has_preset);

        // A field that a program assigns counts as written only if it differs from its default.
        let has_lost_after = written.lost_after || config.celeriac_lost_after != defaults.celeriac_lost_after;
        let backoff = config.celeriac_recovery_backoff;
        let has_backoff = written.backoff || backoff != defaults.celeriac_recovery_backoff;

        let recovers = config.celeriac_recovery && (written.recovery.is_some() || !has_preset);
        let asks_for_default = recovers && written.recovery == Some(CureMode::Default);
        let is_strong = recovers && written.recovery.is_some() && !asks_for_default;
        // The default form of recovery includes the default silence.
        let ignores_silence = has_preset && !asks_for_default;
        let lost_after =
            if ignores_silence && !has_lost_after { Duration::ZERO } else { config.celeriac_lost_after };
        // An app that only allows a longer silence, or any, has not asked for less caution.
        let is_shorter = !lost_after.is_zero() && lost_after < defaults.celeriac_lost_after;
        // The manual shows the default, so writing it out must change nothing.
        let waits_for_silent_workers =
            recovers && (ignores_silence || lost_after != defaults.celeriac_lost_after);
        let guards_against_poison = recovers && has_backoff && !backoff.is_zero();

        let unset = if has_preset { CureMode::Off } else { CureMode::Default };
        let held_results = python.and_then(|python| python.celeriac_hold_results).unwrap_or(unset);
        let fast_paths = python.map_or(CureMode::Off, |python| python.celeriac_fast_paths.unwrap_or(unset));
        Policy {
            has_preset,
            is_adaptive,
            adapts_quorum_queues: config.celeriac_rebalance_quorum,
            recovers,
            lost_after,
            wait_for_unknown: if has_preset { config.asked_wait() } else { config.celeriac_wait_for_unknown },
            fails_when_unsure: is_strong || recovers && is_shorter,
            fails_despite_backlog: is_strong,
            always_waits: is_strong || waits_for_silent_workers || guards_against_poison,
            waits_for_silent_workers,
            guards_against_poison,
            // Recovery needs it, because the log's records are among the messages of a dead worker.
            returns_early: config
                .celeriac_early_return
                .unwrap_or(!has_preset || recovers || !lost_after.is_zero()),
            restarts_early: config.celeriac_early_return == Some(true),
            renews_leases: is_on(config.celeriac_renew_leases),
            skips_repeats: is_on(config.celeriac_skip_repeats),
            fetches_past_countdowns: is_on(config.celeriac_fetch_past_countdowns),
            shields_tasks: python.is_some_and(|python| is_on(python.celeriac_shield_tasks)),
            holds_results: held_results != CureMode::Off,
            tasks_wait_for_store: held_results == CureMode::Strong,
            has_fast_paths: fast_paths != CureMode::Off,
            defers_late_results: fast_paths == CureMode::Strong
                || fast_paths == CureMode::Default && is_adaptive,
            keeps_revokes: config.celeriac_keep_revokes || !(written.keep_revokes || has_preset),
            follows_sentinel: python.is_some_and(|python| is_on(python.celeriac_follow_sentinel)),
        }
    }

    /// Adds `Settings::max_deliveries`, which a Rust program may give to each of its workers.
    #[must_use]
    pub fn with_max_deliveries(mut self, limit: Option<u32>) -> Self {
        self.guards_against_poison |= self.recovers && limit.is_some();
        self.always_waits |= self.guards_against_poison;
        self
    }

    /// Each rule by its name, and whether it holds.
    pub fn to_value(&self) -> Value {
        to_value(self).unwrap_or(Value::Null)
    }

    /// The names of the rules that hold.
    pub fn names(&self) -> Vec<String> {
        let rules = self.to_value();
        let rules = rules.as_map().into_iter().flat_map(|rules| rules.iter());
        rules.filter(|(_, holds)| holds.is_true()).map(|(name, _)| name.to_owned()).collect()
    }
}

impl Default for Policy {
    fn default() -> Self {
        Policy::new(&ExtraConfig::default(), None)
    }
}

impl ExtraConfig {
    /// `celeriac_wait_for_unknown` if the app has set it, and otherwise zero.
    #[doc(hidden)]
    pub fn asked_wait(&self) -> Duration {
        let wait = self.celeriac_wait_for_unknown;
        let is_set =
            self.written.wait_for_unknown || wait != ExtraConfig::default().celeriac_wait_for_unknown;
        if is_set { wait } else { Duration::ZERO }
    }

    /// Sets `celeriac_recovery` to `default`.
    #[doc(hidden)]
    pub fn ask_for_default_recovery(&mut self) {
        (self.celeriac_recovery, self.written.recovery) = (true, Some(CureMode::Default));
    }

    /// These settings for `inspect conf`, which shows what the preset makes of those that are not set.
    #[doc(hidden)]
    #[must_use]
    pub fn as_shown(&self) -> Self {
        let policy = Policy::new(self, None);
        if !policy.has_preset {
            return self.clone();
        }
        ExtraConfig {
            celeriac_recovery: policy.recovers,
            celeriac_lost_after: policy.lost_after,
            celeriac_wait_for_unknown: policy.wait_for_unknown,
            celeriac_early_return: Some(policy.returns_early),
            celeriac_renew_leases: Some(policy.renews_leases),
            celeriac_skip_repeats: Some(policy.skips_repeats),
            celeriac_fetch_past_countdowns: Some(policy.fetches_past_countdowns),
            ..self.clone()
        }
    }
}

#[cfg(test)]
pub(super) mod tests;
