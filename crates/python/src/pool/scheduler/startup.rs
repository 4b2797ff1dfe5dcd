//! How long a child may take to start, and when the next one may be started.

use std::time::{Duration, Instant};

/// No child is started for this long after one that did not start.
pub(super) const PAUSE: Duration = Duration::from_secs(1);
/// The longest pause, while children keep dying.
pub(super) const MAX_PAUSE: Duration = Duration::from_secs(30);
/// From this many failures in a row on, children keep dying: the pause doubles each time, and is reported.
const REPEATED: u32 = 3;
/// Until a first child has started, the timeout is at least this long, because Celery waits for the first children
/// without a limit. After that, timeouts raise it to at most this long.
pub(super) const FIRST_TIMEOUT: Duration = Duration::from_secs(120);
/// The timeout is also the time between two checks, which must not be zero.
const MIN_TIMEOUT: Duration = Duration::from_millis(10);

/// How far a child had come when it died, soon after its fork and without having begun a task.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Failure {
    /// It was not up yet.
    Starting,
    /// It was up.
    Idle,
}

/// The startup timeout adapts to the machine: a child that times out may only be slow.
pub(super) struct Startup {
    timeout: Duration,
    /// The timeout after a successful start: twice what the slowest start took, and at least the setting.
    usual_timeout: Duration,
    has_succeeded: bool,
    /// No child may be started before this time, or none at all while there is no main process.
    not_before: Option<Instant>,
    /// How many times in a row children have failed. Those that were started together count once.
    failures: u32,
}

impl Startup {
    pub(super) fn new(timeout: Duration, now: Instant) -> Self {
        let timeout = timeout.max(MIN_TIMEOUT);
        Startup { timeout, usual_timeout: timeout, has_succeeded: false, not_before: Some(now), failures: 0 }
    }

    /// Allows starts from now on, or forbids them while there is no main process.
    pub(super) fn allow(&mut self, is_allowed: bool, now: Instant) {
        self.not_before = is_allowed.then_some(now);
    }

    pub(super) fn is_allowed(&self, now: Instant) -> bool {
        self.not_before.is_some_and(|at| at <= now)
    }

    /// When the pause ends, if there is one.
    pub(super) fn next(&self, now: Instant) -> Option<Instant> {
        self.not_before.filter(|at| *at > now)
    }

    /// When a child that is started now has to be checked.
    pub(super) fn first_check(&self, now: Instant) -> Instant {
        now + self.timeout
    }

    /// A child has started within this time.
    pub(super) fn succeeded(&mut self, taken: Duration) {
        self.has_succeeded = true;
        self.usual_timeout = self.usual_timeout.max(2 * taken);
        self.timeout = self.usual_timeout;
    }

    /// A child has failed, so the next one may have to wait. `is_new_attempt` tells whether it was started after the
    /// previous failure. Returns the number of failures and the pause when these should be reported.
    pub(super) fn failed(
        &mut self,
        failure: Failure,
        is_new_attempt: bool,
        now: Instant,
    ) -> Option<(u32, Duration)> {
        // Children that die with the main process are not to blame.
        let not_before = self.not_before.as_mut()?;
        self.failures = self.failures.saturating_add(is_new_attempt.into());
        let pause = match (self.failures.checked_sub(REPEATED), failure) {
            (None, Failure::Starting) => PAUSE,
            (None, _) => Duration::ZERO,
            (Some(doublings), _) => PAUSE.saturating_mul(2_u32.saturating_pow(doublings)).min(MAX_PAUSE),
        };
        *not_before = (*not_before).max(now + pause);
        (is_new_attempt && self.failures >= REPEATED).then_some((self.failures, pause))
    }

    /// A child that has timed out has ended. The pause does not grow, since the timeout does.
    pub(super) fn timed_out(&mut self, now: Instant) {
        self.not_before = self.not_before.map(|at| at.max(now + PAUSE));
    }

    /// A child that was started after the last failure works.
    pub(super) fn recovered(&mut self) {
        self.failures = 0;
    }

    /// When to check a child again that has been starting `since`. `None` means that it has timed out; then the next one has
    /// twice as long.
    pub(super) fn next_check(&mut self, since: Instant, now: Instant) -> Option<Instant> {
        let timeout = if self.has_succeeded { self.timeout } else { self.timeout.max(FIRST_TIMEOUT) };
        if since + timeout > now {
            return Some((since + timeout).min(now + self.timeout));
        }
        let taken = now.saturating_duration_since(since);
        let longest = if self.has_succeeded { FIRST_TIMEOUT } else { Duration::MAX };
        self.timeout = self.timeout.max((2 * taken).min(longest));
        None
    }
}
