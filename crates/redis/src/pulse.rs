//! The pace at which an *owner*, a connection that holds leases, sends heartbeats to Redis. Its other periodic work
//! runs at the same moments, so that an idle process wakes only once for all of it.
//!
//! With `polling_interval`, a worker *dozes* while no lease exists: it stores a heartbeat that is dated ahead by that
//! time, so others take it for alive while it sends nothing. A fetch of messages *stirs* it, which ends the doze.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use celeriac_broker::BrokerUrl;
use tokio::sync::Notify;

/// The time between two heartbeats of an owner that is busy, or that is about to find another one dead.
pub(crate) const INTERVAL: Duration = Duration::from_millis(1500);
/// The same for an idle owner. A busy one needs the shorter time: it may start tasks for only 5 s after a heartbeat.
pub(crate) const IDLE_INTERVAL: Duration = Duration::from_secs(3);
/// The longest doze. Cloud gateways forget a socket after four idle minutes.
const MAX_DOZE: Duration = Duration::from_secs(200);

/// What the sessions of a connection and its heartbeats tell each other.
#[derive(Default)]
pub(crate) struct Pulse {
    /// For how long the owner may doze.
    pub doze: Option<Duration>,
    /// Notifies its waiters when a heartbeat is sent.
    pub beat: Notify,
    /// Wakes the heartbeat task when its next heartbeat may be due sooner: a doze has ended, or a session is now busy.
    pub quickened: Notify,
    /// A session has fetched since the last heartbeat.
    is_stirred: AtomicBool,
}

impl Pulse {
    pub(crate) fn new(doze: Option<Duration>) -> Self {
        Pulse { doze, ..Pulse::default() }
    }

    /// Ends a doze. Call it before and after a script that may lease messages.
    pub(crate) fn stir(&self) {
        if self.doze.is_some() && !self.is_stirred.swap(true, Ordering::SeqCst) {
            self.quickened.notify_one();
        }
    }

    pub(crate) fn is_stirred(&self) -> bool {
        self.is_stirred.load(Ordering::SeqCst)
    }

    /// Call it before a heartbeat. Returns the doze to ask for; `None` if a session has fetched since the last one.
    pub(crate) fn begin_beat(&self) -> Option<Duration> {
        self.beat.notify_waiters();
        self.doze.filter(|_| !self.is_stirred.swap(false, Ordering::SeqCst))
    }
}

/// The `polling_interval` of a URL, if it is longer than the usual pause. A worker ignores any other value.
pub(crate) fn polling_interval(url: &BrokerUrl) -> Option<Duration> {
    let (_, seconds) = url.query.iter().rfind(|(name, _)| name == "polling_interval")?;
    let seconds = seconds.parse().ok().filter(|seconds: &f64| *seconds > IDLE_INTERVAL.as_secs_f64())?;
    Some(Duration::from_secs_f64(seconds.min(MAX_DOZE.as_secs_f64())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_long_polling_interval_counts() {
        let read = |value| {
            let url = BrokerUrl::parse(&format!("redis://h/0?polling_interval={value}")).unwrap();
            polling_interval(&url).map(|time| time.as_secs())
        };
        assert_eq!(["30", "inf"].map(read), [Some(30), Some(200)]);
        assert_eq!(["1", "-1", "nan", "soon", ""].map(read), [None; 5]);
    }
}
