//! Resizes a pool by its load (`celery/worker/autoscale.py`).

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use async_trait::async_trait;
use tokio::sync::watch;
use tokio::task::JoinHandle;

use super::executor::{Executor, PoolStats};
use crate::base::lock::lock;
use crate::request::{Request, RequestInfo};
use crate::settings::autoscale::Autoscale;

/// The time between two checks of an idle pool.
const TICK: Duration = Duration::from_secs(1);

/// An executor that is resized by its load. Remote control can change the bounds.
pub(crate) struct Autoscaler {
    scaled: Arc<Scaled>,
    clock: JoinHandle<()>,
}

struct Scaled {
    executor: Arc<dyn Executor>,
    scale: Mutex<Scale>,
}

/// Decides when to resize and to which size. A pure state machine.
struct Scale {
    bounds: Autoscale,
    /// When all slots were last in use.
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
        (wanted > current || wanted < current && may_shrink).then_some(wanted)
    }
}

impl Autoscaler {
    /// Resizes this executor, which starts with the smallest size.
    pub(crate) fn new(executor: Arc<dyn Executor>, bounds: Autoscale) -> Arc<Self> {
        let scale = Mutex::new(Scale { bounds, needed: Instant::now() });
        let scaled = Arc::new(Scaled { executor, scale });
        let watched = scaled.clone();
        let clock = tokio::spawn(async move {
            loop {
                tokio::time::sleep(TICK).await;
                watched.turn();
            }
        });
        Arc::new(Autoscaler { scaled, clock })
    }

    /// The current bounds.
    pub(crate) fn bounds(&self) -> Autoscale {
        self.scaled.scale().bounds
    }

    /// Changes the bounds.
    pub(crate) fn update(&self, max: usize, min: usize) {
        {
            let bounds = &mut self.scaled.scale().bounds;
            (bounds.max, bounds.min) = (max, min);
        }
        self.scaled.turn();
    }
}

impl Scaled {
    fn scale(&self) -> MutexGuard<'_, Scale> {
        lock(&self.scale)
    }

    fn turn(&self) {
        let mut scale = self.scale();
        let current = self.executor.concurrency();
        let Some(wanted) = scale.turn(current, self.executor.load(), Instant::now()) else { return };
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

#[async_trait]
impl Executor for Autoscaler {
    fn concurrency(&self) -> usize {
        self.scaled.executor.concurrency()
    }

    fn resize(&self, concurrency: usize) {
        self.scaled.executor.resize(concurrency);
    }

    fn submit(&self, request: Box<Request>) {
        self.scaled.executor.submit(request);
    }

    fn wake(&self) -> bool {
        self.scaled.turn();
        self.scaled.executor.wake()
    }

    fn prefetch_boost(&self) -> watch::Receiver<usize> {
        self.scaled.executor.prefetch_boost()
    }

    fn load(&self) -> usize {
        self.scaled.executor.load()
    }

    fn discard_waiting(&self) {
        self.scaled.executor.discard_waiting();
    }

    fn take_waiting(&self) -> Vec<Box<Request>> {
        self.scaled.executor.take_waiting()
    }

    async fn idle(&self) {
        self.scaled.executor.idle().await;
    }

    fn poll_started(&self) {
        self.scaled.executor.poll_started();
    }

    fn terminate(&self, info: &RequestInfo, signal: i32) {
        self.scaled.executor.terminate(info, signal);
    }

    fn cancel_late(&self) {
        self.scaled.executor.cancel_late();
    }

    async fn cancel(&self) {
        self.clock.abort();
        self.scaled.executor.cancel().await;
    }

    fn restart(&self) {
        self.scaled.executor.restart();
    }

    fn stats(&self) -> PoolStats {
        self.scaled.executor.stats()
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
