use std::sync::Arc;

use celeriac_broker::{Address, PublisherConnection};
use celeriac_protocol::Message;

use super::error::unavailable;
use crate::{Error, backoff};

/// Sends a reply, and retries after a lost connection. It is not an error if the caller does not exist any
/// more.
pub(super) async fn publish(
    publisher: &Arc<PublisherConnection>,
    id: &str,
    queue: &str,
    message: Message,
) -> Result<(), Error> {
    let address = Address::queue(queue);
    let mut retry = 0;
    while let Err(error) = publisher.publish(&address, message.clone()).await {
        if !error.is_recoverable() {
            return Err(Error::Encode { id: id.to_owned(), reason: error.to_string() });
        }
        if retry >= backoff::WORKER_RETRIES {
            return Err(unavailable(error));
        }
        tokio::time::sleep(backoff::delay(retry)).await;
        retry += 1;
    }
    Ok(())
}
