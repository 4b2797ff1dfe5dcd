//! Wakeups: the signs that a queue has new messages. They come from the server's notifications, and from this process's own sends.

use std::time::Duration;

use tokio::sync::broadcast::Receiver;
use tokio::sync::broadcast::error::{RecvError, TryRecvError};

/// The queue, or an empty name for all, and the time for which senders suppress further notifications for it.
pub(super) type Wakeup = (String, Duration);

/// Stands for wakeups that a slow reader has missed, and for an unreadable one. They may have been for any queue.
const MISSED: Wakeup = (String::new(), Duration::from_millis(100));

pub(super) struct Wakeups {
    /// The payloads of the server's `NOTIFY`, which [`read`] parses; `None` for a connection that does not listen.
    pub notifications: Option<Receiver<String>>,
    /// The queues that this process has sent to.
    pub sent: Receiver<String>,
}

impl Wakeups {
    pub(super) async fn next(&mut self) -> Wakeup {
        let notified = async {
            match &mut self.notifications {
                Some(notifications) => notifications.recv().await,
                None => Err(RecvError::Closed),
            }
        };
        tokio::select! {
            payload @ (Ok(_) | Err(RecvError::Lagged(_))) = notified => payload.map_or(MISSED, |payload| read(&payload)),
            queue @ (Ok(_) | Err(RecvError::Lagged(_))) = self.sent.recv() => (queue.unwrap_or_default(), Duration::ZERO),
            else => std::future::pending().await,
        }
    }

    /// The next wakeup if one has arrived, without waiting.
    pub(super) fn arrived(&mut self) -> Option<Wakeup> {
        match (self.sent.try_recv(), &mut self.notifications) {
            (Ok(queue), _) => Some((queue, Duration::ZERO)),
            (Err(TryRecvError::Lagged(_)), _) => Some(MISSED),
            (_, notifications) => match notifications.as_mut()?.try_recv() {
                Ok(payload) => Some(read(&payload)),
                Err(TryRecvError::Lagged(_)) => Some(MISSED),
                Err(_) => None,
            },
        }
    }
}

/// Reads `QUIET_MILLISECONDS QUEUE`. The payload may be anything, since any session of the database can notify.
fn read(payload: &str) -> Wakeup {
    let parts = payload.split_once(' ').and_then(|(quiet, queue)| Some((queue, quiet.parse().ok()?)));
    parts.map_or(MISSED, |(queue, quiet)| (queue.to_owned(), Duration::from_millis(quiet)))
}
