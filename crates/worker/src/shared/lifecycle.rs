//! The lifecycle of a worker: its states, and how long each one may take.
//!
//! ```text
//!                  connected                all steps run
//!   Connecting ───────────────▶ Starting ─────────────────▶ Consuming ◀─────────────┐
//!     ▲  ▲      (one state for each step)                    │     │                │ a delivery arrives, or
//!     │  │                         │                         │     │ queues have    │ the queues are empty
//!     │  └───── a step failed ─────┘                         │     │ messages, but  │
//!     │                                                      │     │ none arrive    │
//!     └────────────── connection lost ───────────────────────┤     └──────────▶ Stalled
//!                                                            └─────────────────────┘
//!
//!   any state ── shutdown requested, or an error without retry ──▶ Draining ── all steps stopped ──▶ Stopped
//! ```
//!
//! | transition | made by |
//! |---|---|
//! | to Connecting, Consuming, Draining, Stopped | `worker/run.rs` |
//! | to Starting | `worker/blueprint.rs` |
//! | between Consuming and Stalled | `consume/watchdog.rs` |
//!
//! # Why has a worker stopped consuming?
//! `celeriac inspect stats` shows the state under `celeriac.lifecycle`, with its duration in seconds. A state
//! that takes longer than its timeout is logged (`Still starting the step Mingle after 30 s`); no state is
//! aborted for that. In the state Stalled, the log has what the watchdog observed at each check.

use std::fmt;
use std::time::Duration;

use celeriac_protocol::{Map, Value};
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

use crate::base::log_target;

/// A long state is logged again after this multiple of the time until the last log line.
const REPEAT: u32 = 10;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum State {
    /// It connects to the broker, or waits before the next attempt.
    Connecting,
    /// It starts the step with this label.
    Starting(&'static str),
    Consuming,
    /// All steps run, but the broker delivers nothing although the queues have messages.
    Stalled,
    /// It takes no more tasks, and waits for the running ones.
    Draining,
    Stopped,
}

impl State {
    /// Whether the worker is subscribed to its queues.
    pub(crate) fn consumes(self) -> bool {
        matches!(self, State::Consuming | State::Stalled)
    }

    /// The time after which it is logged that the state takes long.
    fn timeout(self) -> Option<Duration> {
        match self {
            State::Connecting | State::Draining => Some(Duration::from_secs(60)),
            State::Starting(_) => Some(Duration::from_secs(30)),
            // The watchdog logs each of its checks as well.
            State::Stalled => Some(Duration::from_secs(600)),
            State::Consuming | State::Stopped => None,
        }
    }

    fn name(self) -> &'static str {
        match self {
            State::Connecting => "connecting",
            State::Starting(_) => "starting",
            State::Consuming => "consuming",
            State::Stalled => "stalled",
            State::Draining => "draining",
            State::Stopped => "stopped",
        }
    }
}

impl fmt::Display for State {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            State::Starting(step) => write!(f, "starting the step {step}"),
            state => f.write_str(state.name()),
        }
    }
}

pub(crate) struct Lifecycle {
    created: Instant,
    current: watch::Sender<Current>,
}

#[derive(Clone, Copy)]
struct Current {
    state: State,
    since: Instant,
}

impl Default for Lifecycle {
    fn default() -> Self {
        let now = Instant::now();
        let current = Current { state: State::Connecting, since: now };
        Lifecycle { created: now, current: watch::Sender::new(current) }
    }
}

impl Lifecycle {
    /// The time since the start of the worker, by a monotonic clock.
    pub(crate) fn uptime(&self) -> Duration {
        self.created.elapsed()
    }

    pub(crate) fn state(&self) -> State {
        self.current.borrow().state
    }

    /// Waits until the worker is subscribed to its queues.
    pub(crate) async fn consuming(&self) {
        // This cannot fail: `self` holds the sender.
        drop(self.current.subscribe().wait_for(|current| current.state.consumes()).await);
    }

    /// Enters a state. If it is the current one, its duration continues.
    pub(crate) fn enter(&self, state: State) {
        self.change(|_| true, state);
    }

    /// Changes from Consuming to Stalled, and from no other state.
    pub(crate) fn stall(&self) {
        self.change(|current| current == State::Consuming, State::Stalled);
    }

    /// Changes from Stalled to Consuming, and from no other state.
    pub(crate) fn resume(&self) {
        self.change(|current| current == State::Stalled, State::Consuming);
    }

    fn change(&self, applies: impl FnOnce(State) -> bool, state: State) {
        self.current.send_if_modified(|current| {
            let changes = current.state != state && applies(current.state);
            if changes {
                *current = Current { state, since: Instant::now() };
            }
            changes
        });
    }

    /// The state and its duration, for `inspect stats`.
    pub(crate) fn to_value(&self) -> Value {
        let Current { state, since } = *self.current.borrow();
        let seconds = (since.elapsed().as_secs_f64() * 1000.0).round() / 1000.0;
        let mut value = Map::from_iter([("state", Value::from(state.name())), ("seconds", seconds.into())]);
        if let State::Starting(step) = state {
            value.insert("step", step);
        }
        value.into()
    }

    /// Logs each state that exceeds its timeout, then again at growing intervals. Never returns.
    pub(crate) async fn log_long_states(&self) -> ! {
        let mut changes = self.current.subscribe();
        loop {
            let Current { state, since } = *changes.borrow_and_update();
            let logging = async {
                for timeout in std::iter::successors(state.timeout(), |timeout| timeout.checked_mul(REPEAT)) {
                    sleep_until(since + timeout).await;
                    let seconds = since.elapsed().as_secs();
                    tracing::warn!(target: log_target::LIFECYCLE, "Still {state} after {seconds} s");
                }
                std::future::pending().await
            };
            tokio::select! {
                // This cannot fail: `self` holds the sender.
                _ = changes.changed() => {}
                () = logging => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_duration_of_a_state_continues_when_it_is_entered_again() {
        let lifecycle = Lifecycle::default();
        tokio::time::sleep(Duration::from_millis(1500)).await;
        lifecycle.enter(State::Connecting);
        let expected = Map::from_iter([("state", Value::from("connecting")), ("seconds", 1.5.into())]);
        assert_eq!(lifecycle.to_value(), Value::from(expected));
        lifecycle.enter(State::Starting("Mingle"));
        let expected =
            [("state", Value::from("starting")), ("seconds", 0.0.into()), ("step", "Mingle".into())];
        assert_eq!(lifecycle.to_value(), Value::from(Map::from_iter(expected)));
    }

    #[tokio::test]
    async fn only_a_consuming_worker_stalls_and_only_a_stalled_one_resumes() {
        let lifecycle = Lifecycle::default();
        lifecycle.stall();
        assert_eq!(lifecycle.state(), State::Connecting);
        lifecycle.enter(State::Consuming);
        lifecycle.stall();
        assert_eq!(lifecycle.state(), State::Stalled);
        lifecycle.resume();
        assert_eq!(lifecycle.state(), State::Consuming);
        lifecycle.enter(State::Draining);
        lifecycle.resume();
        assert_eq!(lifecycle.state(), State::Draining);
    }
}
