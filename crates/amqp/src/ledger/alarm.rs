//! Notices that a memory or disk alarm keeps a connection from taking a ledger.

use std::time::Duration;

use celeriac_broker::Error;
use tokio::time::{sleep, timeout};

use crate::link::{GRACE, Link};

/// If the broker takes longer to show that it reads the connection, it blocks publishing.
const ANSWER: Duration = Duration::from_secs(2);

/// Runs beside a request, and ends only if the broker has stopped reading the connection.
pub(crate) async fn blocks(link: &Link) -> Error {
    loop {
        sleep(GRACE).await;
        if timeout(ANSWER, link.until_read()).await.is_err() {
            let reason = "it blocks publishing. Check RabbitMQ for a memory or disk alarm (`rabbitmq-diagnostics alarms`)";
            return Error::NotAccepted(reason.to_owned());
        }
    }
}
