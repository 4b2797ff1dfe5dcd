//! Opens channels for declarations and other single operations.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use celeriac_broker::Error;

use super::operation_channel::OperationChannel;
use crate::io;
use crate::link::Link;
use crate::lock::lock;

/// How long a channel is kept for the next operation.
const KEPT: Duration = Duration::from_secs(10);

/// Provides a channel for each operation. An error closes that channel, and nothing else.
///
/// The channel of a successful operation is kept for the next one: a program declares a lot when it starts,
/// and opening a channel is expensive for the broker.
pub(super) struct ChannelPool {
    link: Link,
    kept: Arc<Mutex<Option<OperationChannel>>>,
}

impl ChannelPool {
    pub fn new(link: Link) -> Self {
        ChannelPool { link, kept: Arc::default() }
    }

    /// Runs an operation that needs one channel.
    pub async fn with<T>(
        &self,
        run: impl AsyncFnOnce(&OperationChannel) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let channel = self.take().await?;
        let answer = run(&channel).await?;
        self.keep(channel);
        Ok(answer)
    }

    pub async fn take(&self) -> Result<OperationChannel, Error> {
        self.link.ensure_open()?;
        let kept = lock(&self.kept).take();
        if let Some(channel) = kept.filter(|channel| channel.channel.is_open()) {
            return Ok(channel);
        }
        Ok(OperationChannel {
            channel: self.link.open_channel(drop).await?,
            link: self.link.clone(),
            no_wait: false,
        })
    }

    /// Keeps the channel of a successful operation for a while.
    pub fn keep(&self, channel: OperationChannel) {
        let (id, kept) = (channel.channel.number, self.kept.clone());
        // The channel that was kept before closes when it is dropped.
        drop(lock(&kept).replace(channel));
        io::spawn(async move {
            tokio::time::sleep(KEPT).await;
            let is_same = |channel: &mut OperationChannel| channel.channel.number == id;
            drop(lock(&kept).take_if(is_same));
        });
    }
}
