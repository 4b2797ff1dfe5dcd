//! Keeps one tokio task running for as long as callers wait for results.

use std::pin::pin;
use std::sync::Mutex;
use std::time::Duration;

use celeriac_broker::lock::lock;
use tokio::sync::watch;

/// How long callers keep waiting while the server is away, so that they outlast its restart.
pub(crate) const OUTAGE_GRACE: Duration = Duration::from_secs(20);

/// The task holds the sender of this channel, and never sends. So the channel closes when the task ends, because nobody
/// waits any more or its tokio runtime is gone.
#[derive(Default)]
pub(crate) struct PollTask(Mutex<Option<watch::Receiver<()>>>);

impl PollTask {
    /// Waits for `answer`. Whenever no task runs meanwhile, it spawns `poll`.
    pub(crate) async fn during<T, F>(&self, answer: impl Future<Output = T>, poll: impl Fn() -> F) -> T
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let mut answer = pin!(answer);
        loop {
            let mut running = self.start(&poll);
            tokio::select! {
                biased;
                answer = &mut answer => return answer,
                _ = running.changed() => {}
            }
        }
    }

    fn start<F>(&self, poll: impl Fn() -> F) -> watch::Receiver<()>
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let mut running = lock(&self.0);
        if let Some(running) = running.as_ref().filter(|running| running.has_changed().is_ok()) {
            return running.clone();
        }
        let ((alive, receiver), polling) = (watch::channel(()), Box::pin(poll()));
        tokio::spawn(async move {
            polling.await;
            drop(alive);
        });
        running.insert(receiver).clone()
    }
}
