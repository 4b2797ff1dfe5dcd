//! Resizes a pool by its load (`celery/worker/autoscale.py`).

use std::sync::{Arc, Mutex, Weak};
use std::time::{Duration, Instant};

use celeriac_broker::lock::lock;
use tokio::sync::Notify;
use tokio::task::JoinHandle;

use super::executor::Executor;
use crate::settings::autoscale::Autoscale;

/// The time between two checks of a pool that has tasks, or may shrink.
const TICK: Duration = Duration::from_secs(1);

/// Resizes an executor by its load. Remote control can change the bounds.
pub(crate) struct Autoscaler {
    /// Checks again one [`TICK`] after each `needs_check`, so a pool that is idle and at its minimum has no timer.
    clock: JoinHandle<()>,
    executor: Arc<dyn Executor>,
    scale: Mutex<Scale>,
    needs_check: Arc<Notify>,
}

/// Decides when to resize and to which size. A pure state machine.
struct Scale {
    bounds: Autoscale,
    /// When the keepalive began: the last time that all slots were in use, or [`Autoscaler::keep`] was called.
    needed: Instant,
}

impl Scale {
    /// The new size for this load, if it changes.
    fn turn(&mut self, current: usize, load: usize, now: Instant) -> Option<usize> {
        let Autoscale { max, min, keepalive } = self.bounds;
        if load >= current {
            self.needed = now;
        }
        let wanted = load.max(min).min(max);
        let may_shrink = current > max || now.saturating_duration_since(self.needed) > keepalive;
        (wanted > current || (wanted < current && may_shrink)).then_some(wanted)
    }
}

impl Autoscaler {
    /// Resizes this executor, which starts with the smallest size.
    pub(crate) fn new(executor: Arc<dyn Executor>, bounds: Autoscale) -> Arc<Self> {
        let scale = Mutex::new(Scale { bounds, needed: Instant::now() });
        Arc::new_cyclic(|autoscaler: &Weak<Self>| {
            let (watched, needs_check) = (autoscaler.clone(), Arc::<Notify>::default());
            let needed = needs_check.clone();
            let clock = tokio::spawn(async move {
                loop {
                    needed.notified().await;
                    tokio::time::sleep(TICK).await;
                    watched.upgrade().inspect(|autoscaler| autoscaler.turn());
                }
            });
            Autoscaler { clock, executor, scale, needs_check }
        })
    }

    pub(crate) fn bounds(&self) -> Autoscale {
        lock(&self.scale).bounds
    }

    pub(crate) fn update(&self, max: usize, min: usize) {
        {
            let bounds = &mut lock(&self.scale).bounds;
            (bounds.max, bounds.min) = (max, min);
        }
        self.turn();
    }

    /// Restarts the keepalive, the time before the pool may shrink. Celery 5.7 does that for every task.
    pub(crate) fn keep(&self) {
        lock(&self.scale).needed = Instant::now();
    }

    /// Ends the regular checks.
    pub(super) fn stop(&self) {
        self.clock.abort();
    }

    /// Resizes the executor if its load calls for that.
    pub(super) fn turn(&self) {
        let mut scale = lock(&self.scale);
        let (current, load) = (self.executor.concurrency(), self.executor.load());
        if load > 0 || current != scale.bounds.min {
            self.needs_check.notify_one();
        }
        let Some(wanted) = scale.turn(current, load, Instant::now()) else { return };
        self.executor.resize(wanted);
        // Some pools cannot have every size.
        match self.executor.concurrency() {
            size if size > current => tracing::info!("Scaling up {} processes.", size - current),
            size if size < current => tracing::info!("Scaling down {} processes.", current - size),
            _ => {}
        }
    }
}

impl Drop for Autoscaler {
    fn drop(&mut self) {
        self.clock.abort();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn scale(min: usize) -> (Scale, Instant) {
        let bounds = Autoscale { max: 10, min, keepalive: Duration::from_secs(30) };
        let now = Instant::now();
        (Scale { bounds, needed: now }, now)
    }

    #[test]
    fn it_grows_to_the_load_at_once_up_to_the_maximum() {
        let (mut scale, now) = scale(2);
        assert_eq!(scale.turn(2, 0, now), None);
        assert_eq!(scale.turn(2, 2, now), None);
        assert_eq!(scale.turn(2, 5, now), Some(5));
        assert_eq!(scale.turn(5, 40, now), Some(10));
        assert_eq!(scale.turn(10, 40, now), None);
    }

    #[test]
    fn it_shrinks_after_the_keepalive() {
        let (mut scale, now) = scale(2);
        let at = |seconds| now + Duration::from_secs(seconds);
        assert_eq!(scale.turn(10, 12, at(0)), None);
        assert_eq!(scale.turn(10, 4, at(20)), None);
        assert_eq!(scale.turn(10, 10, at(25)), None, "needed again");
        assert_eq!(scale.turn(10, 4, at(55)), None);
        assert_eq!(scale.turn(10, 4, at(56)), Some(4));
        assert_eq!(scale.turn(4, 0, at(56)), Some(2));
    }

    #[test]
    fn it_can_shrink_to_zero_and_grow_again() {
        let (mut scale, now) = scale(0);
        assert_eq!(scale.turn(0, 0, now), None);
        assert_eq!(scale.turn(0, 1, now), Some(1));
        assert_eq!(scale.turn(1, 0, now + Duration::from_secs(31)), Some(0));
    }

    #[test]
    fn a_lower_maximum_applies_at_once() {
        let (mut scale, now) = scale(0);
        scale.bounds.max = 3;
        assert_eq!(scale.turn(10, 10, now), Some(3));
    }
}
