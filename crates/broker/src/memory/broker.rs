//! The lock around the broker's state, and the timer of its expiry.

use std::sync::{Arc, Mutex, MutexGuard};

use tokio::sync::watch;
use tokio::time::Instant;

use super::state::State;
use crate::Error;
use crate::lock::lock;

#[derive(Default)]
pub(super) struct Broker {
    state: Mutex<State>,
}

impl Broker {
    pub(super) fn lock(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }

    /// Deletes what has expired, whenever something is due, until the connection ends.
    pub(super) async fn run_timer(self: Arc<Self>, mut closed: watch::Receiver<Option<Error>>) {
        let mut timer = self.lock().timer.subscribe();
        loop {
            let next = *timer.borrow_and_update();
            tokio::select! {
                _ = closed.wait_for(Option::is_some) => return,
                _ = timer.changed() => {}
                () = until(next) => self.lock().expire(Instant::now()),
            }
        }
    }
}

async fn until(deadline: Option<Instant>) {
    match deadline {
        Some(deadline) => tokio::time::sleep_until(deadline).await,
        None => std::future::pending().await,
    }
}
