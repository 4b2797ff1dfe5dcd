//! Publishes messages. Those that wait at the same time share a request.

use std::collections::HashMap;
use std::sync::Arc;

use celeriac_broker::Error;
use futures_util::future::join_all;
use prost::Message;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;

use crate::api::{self, PublishRequest, PubsubMessage};
use crate::client::Client;

/// The service accepts 10 MB in a request. The rest is for the topic and the framing.
pub(crate) const MAX_BYTES: usize = 9_990_000;
const MAX_MESSAGES: usize = 1000;
/// With this many requests in flight, new messages wait and form larger batches.
const MAX_REQUESTS: usize = 8;

type Confirmation = oneshot::Sender<Result<(), Error>>;

pub(crate) struct Publisher(mpsc::Sender<Outgoing>);

struct Outgoing {
    topic: String,
    message: PubsubMessage,
    confirmation: Confirmation,
}

#[derive(Default)]
struct Batch {
    messages: Vec<PubsubMessage>,
    confirmations: Vec<Confirmation>,
    bytes: usize,
}

impl Publisher {
    /// Starts its task on the current runtime. The task ends when this is dropped.
    pub(crate) fn start(client: Arc<Client>) -> Self {
        let (sender, receiver) = mpsc::channel(MAX_MESSAGES);
        tokio::spawn(run(client, receiver));
        Publisher(sender)
    }

    /// Waits until the service has stored a message of at most [`MAX_BYTES`].
    pub(crate) async fn publish(&self, topic: String, message: PubsubMessage) -> Result<(), Error> {
        let (confirmation, confirmed) = oneshot::channel();
        let _ = self.0.send(Outgoing { topic, message, confirmation }).await;
        confirmed.await.unwrap_or_else(|_| Err(Error::Lost("the publisher has stopped".to_owned())))
    }
}

/// Takes all waiting messages, groups them by topic, and sends each group in requests of at most [`MAX_BYTES`].
async fn run(client: Arc<Client>, mut receiver: mpsc::Receiver<Outgoing>) {
    let (mut waiting, mut requests) = (Vec::new(), JoinSet::new());
    while receiver.recv_many(&mut waiting, MAX_MESSAGES).await > 0 {
        let mut batches: HashMap<String, Batch> = HashMap::new();
        for Outgoing { topic, message, confirmation } in waiting.drain(..) {
            let (batch, bytes) = (batches.entry(topic.clone()).or_default(), message.encoded_len());
            if batch.bytes + bytes > MAX_BYTES {
                requests.spawn(send(client.clone(), topic, std::mem::take(batch)));
            }
            batch.bytes += bytes;
            batch.messages.push(message);
            batch.confirmations.push(confirmation);
        }
        for (topic, batch) in batches {
            requests.spawn(send(client.clone(), topic, batch));
        }
        while requests.len() >= MAX_REQUESTS {
            requests.join_next().await;
        }
    }
}

async fn send(client: Arc<Client>, topic: String, mut batch: Batch) {
    let outcome = tokio::select! {
        biased;
        // Retries stop once all callers have given up, so that their messages do not appear minutes later.
        _ = join_all(batch.confirmations.iter_mut().map(Confirmation::closed)) => return,
        outcome = client.call(api::PUBLISH, PublishRequest { topic, messages: batch.messages }) => outcome,
    };
    for confirmation in batch.confirmations {
        let _ = confirmation.send(outcome.clone());
    }
}
