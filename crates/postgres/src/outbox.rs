//! Publishes messages in batches. All waiting messages go into one transaction, so that they share one flush to disk.

use std::slice;
use std::sync::Arc;

use celeriac_broker::Error;
use tokio::sync::{mpsc, oneshot};
use tokio_postgres::types::Type;

use crate::link::{Link, column};
use crate::row::{self, Outgoing};
use crate::server::Server;

const MAX_MESSAGES: usize = 500;
/// A transaction takes no further message once it has so many bytes.
const MAX_BYTES: usize = 4 << 20;

/// A message, and the channel that gets the number of queues that it has reached.
type Parcel = (Outgoing, oneshot::Sender<Result<u32, Error>>);

#[derive(Clone)]
pub(crate) struct Outbox(mpsc::UnboundedSender<Parcel>);

impl Outbox {
    /// It sends until it is dropped. Call it on the transport's runtime.
    pub(crate) fn start(server: Arc<Server>, link: Arc<Link>) -> Self {
        let (sender, mut parcels) = mpsc::unbounded_channel::<Parcel>();
        tokio::spawn(async move {
            while let Some(first) = parcels.recv().await {
                let (mut bytes, mut batch) = (first.0.size(), vec![first]);
                while bytes < MAX_BYTES
                    && batch.len() < MAX_MESSAGES
                    && let Ok(next) = parcels.try_recv()
                {
                    bytes += next.0.size();
                    batch.push(next);
                }
                deliver(&server, &link, batch).await;
            }
        });
        Outbox(sender)
    }

    /// Enqueues the message at once, before the future is polled. The future gives the number of queues it has reached.
    pub(crate) fn send(&self, message: Outgoing) -> impl Future<Output = Result<u32, Error>> + use<> {
        let (reply, answer) = oneshot::channel();
        let _ = self.0.send((message, reply)); // after a failure, the future reports the error
        async {
            answer.await.unwrap_or_else(|_| Err(Error::Lost("the transport's runtime has ended".to_owned())))
        }
    }
}

async fn deliver(server: &Server, link: &Link, batch: Vec<Parcel>) {
    let together = publish(server, link, &batch).await;
    // If the server refuses one message, as for a character that its encoding lacks, it stores none. Each is then
    // sent alone.
    let goes_alone = batch.len() > 1 && matches!(together, Err(Error::NotAccepted(_)));
    for (index, parcel) in batch.into_iter().enumerate() {
        let copies = match goes_alone {
            true => publish(server, link, slice::from_ref(&parcel)).await.map(|all| all.first().copied()),
            false => together.as_ref().map(|all| all.get(index).copied()).map_err(Error::clone),
        };
        let (message, reply) = parcel;
        let missing = || Error::NotFound(format!("exchange {}", message.exchange));
        let copies = copies.map(|count| count.and_then(|count| u32::try_from(count).ok()));
        let _ = reply.send(copies.and_then(|count| count.ok_or_else(missing)));
    }
}

/// Returns the number of copies of each message, which is negative if its exchange does not exist.
async fn publish(server: &Server, link: &Link, batch: &[Parcel]) -> Result<Vec<i32>, Error> {
    let batch = row::batch(batch.iter().map(|(message, _)| message))?;
    let (facts, bytes) = (batch.facts(), batch.bytes());
    let answer =
        link.row("CALL @schema@.send_all($1, $2)", &[(&facts, Type::TEXT), (&bytes, Type::BYTEA)]).await?;
    // Wakes this process's own consumers of the queues that got messages.
    for queue in column::<Vec<String>>(&answer, 1)? {
        let _ = server.sent.send(queue); // it fails if this process has no consumer
    }
    column(&answer, 0)
}
