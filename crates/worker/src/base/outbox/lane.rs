//! A *lane* lets the writes of finished tasks (results, messages) that wait for the same server or queue take turns.
//!
//! One write makes an attempt after each pause, and each success lets two more try. So a server that is down gets one
//! attempt for each pause, however many writes wait, and a queue that is nearly full gets few attempts in vain.

use std::sync::Mutex;

use celeriac_broker::backoff::Backoff;
use celeriac_broker::lock::lock;
use tokio::sync::Notify;

pub(super) struct Lane {
    pauses: Mutex<Backoff>,
    /// Held by the write that goes after the next pause.
    next: tokio::sync::Mutex<()>,
    woken: Notify,
}

impl Lane {
    pub(super) fn new(pauses: Backoff) -> Self {
        Lane { pauses: Mutex::new(pauses), next: tokio::sync::Mutex::new(()), woken: Notify::new() }
    }

    /// Waits until the caller may make an attempt.
    pub(super) async fn turn(&self) {
        let after_pause = async {
            let _next = self.next.lock().await;
            let pause = lock(&self.pauses).pause();
            tokio::time::sleep(pause).await;
        };
        tokio::select! {
            biased;
            () = self.woken.notified() => {}
            () = after_pause => {}
        }
    }

    /// Lets two writes go at once.
    pub(super) fn advance(&self) {
        lock(&self.pauses).reset();
        self.woken.notify_one();
        self.woken.notify_one();
    }
}
