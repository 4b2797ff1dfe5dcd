//! Notices that a memory or disk alarm keeps a connection from taking a ledger.

use std::time::Duration;

use celeriac_broker::Error;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::io;
use crate::link::{GRACE, Link};

/// If the broker takes longer to show that it reads the connection, it blocks publishing.
const ANSWER: Duration = Duration::from_secs(2);

/// Counts the connections of a transport that the broker does not read.
#[derive(Debug, Clone, Default)]
pub(crate) struct Alarm(watch::Sender<usize>);

impl Alarm {
    /// Runs beside a request, and ends only if the broker has stopped reading the connection.
    pub async fn blocks(&self, link: &Link) -> Error {
        loop {
            sleep(GRACE).await;
            let (link, unread) = (link.clone(), self.0.clone());
            let (answer, answered) = tokio::sync::oneshot::channel();
            io::spawn(async move {
                unread.send_modify(|count| *count += 1);
                link.until_read().await;
                unread.send_modify(|count| *count -= 1);
                let _ = answer.send(());
            });
            if timeout(ANSWER, answered).await.is_err() {
                return blocked();
            }
        }
    }

    /// Fails if another connection stays blocked. Such a one cannot be closed, so each new attempt would leave one more.
    pub async fn until_over(&self) -> Result<(), Error> {
        let mut unread = self.0.subscribe();
        timeout(GRACE, unread.wait_for(|count| *count == 0)).await.map(drop).map_err(|_| blocked())
    }
}

fn blocked() -> Error {
    let reason =
        "it blocks publishing. Check RabbitMQ for a memory or disk alarm (`rabbitmq-diagnostics alarms`)";
    Error::NotAccepted(reason.to_owned())
}
