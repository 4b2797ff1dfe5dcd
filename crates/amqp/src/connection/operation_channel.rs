//! The channel of a declaration or another single operation.
//!
//! The broker closes a channel when it refuses a command, so no two operations share one at a time. After a success, the
//! [`Link`] keeps the channel for the next operation.

use std::time::Duration;

use celeriac_broker::{Binding, Error, Exchange, Queue, QueueLoad};

use crate::client::Channel;
use crate::link::{GRACE, Link};
use crate::wire::frame::{Reader, invalid};
use crate::wire::method::{self, Method};

/// How long the broker may take to delete the messages of a queue, which may be millions. The link adds `GRACE` to each
/// time limit, so the total is ten minutes.
const DELETING: Duration = Duration::from_secs(600).saturating_sub(GRACE);

/// A channel for one operation, which may need several commands.
pub(super) struct OperationChannel {
    pub channel: Channel,
    link: Link,
    /// Whether declarations are sent without waiting for their answers. The next command that waits reports
    /// their failure.
    pub no_wait: bool,
}

impl OperationChannel {
    /// Runs an operation that needs one channel.
    pub(super) async fn with<T>(
        link: Link,
        run: impl AsyncFnOnce(&OperationChannel) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let channel = Self::take(&link).await?;
        let answer = run(&channel).await?;
        channel.keep();
        Ok(answer)
    }

    /// Takes the channel that the link has kept, or opens one whose notices are ignored.
    pub(super) async fn take(link: &Link) -> Result<Self, Error> {
        link.ensure_open()?;
        let channel = match link.take_spare() {
            Some(channel) => channel,
            None => link.open_channel(drop).await?,
        };
        Ok(OperationChannel { channel, link: link.clone(), no_wait: false })
    }

    /// Keeps the channel of a successful operation for the next one.
    pub(super) fn keep(self) {
        self.link.keep_spare(self.channel);
    }

    async fn declare(&self, method: Method) -> Result<(), Error> {
        if self.no_wait {
            return self.channel.send([method]);
        }
        self.link.ask(method.name, self.channel.call(method)).await.map(drop)
    }

    pub(super) async fn declare_exchange(&self, exchange: &Exchange) -> Result<(), Error> {
        self.declare(method::declare_exchange(exchange, /* passive */ false, self.no_wait)?).await
    }

    /// Fails with [`Error::NotFound`] unless the exchange exists. The declaration is passive, so it creates nothing.
    pub(super) async fn find_exchange(&self, exchange: &Exchange) -> Result<(), Error> {
        self.declare(method::declare_exchange(exchange, /* passive */ true, self.no_wait)?).await
    }

    pub(super) async fn declare_queue(&self, queue: &Queue) -> Result<(), Error> {
        self.declare(method::declare_queue(queue, self.no_wait)?).await
    }

    /// The messages that wait in an existing queue, and its consumers.
    pub(super) async fn count(&self, queue: &str) -> Result<QueueLoad, Error> {
        self.link.ask("queue.declare", self.channel.count(queue)).await
    }

    pub(super) async fn declare_and_count(&self, queue: &Queue) -> Result<QueueLoad, Error> {
        self.link.ask("queue.declare", self.channel.declare(method::declare_queue(queue, false)?)).await
    }

    /// Deletes the messages that wait in a queue, and returns their number.
    pub(super) async fn purge(&self, queue: &str) -> Result<u64, Error> {
        self.delete(method::purge(queue)?).await
    }

    pub(super) async fn delete_queue(&self, queue: &str) -> Result<(), Error> {
        self.delete(method::delete_queue(queue)?).await.map(drop)
    }

    async fn delete(&self, method: Method) -> Result<u64, Error> {
        let answer = self.link.ask_within(DELETING, method.name, self.channel.call(method)).await?;
        Reader(&answer).u32().map(u64::from).ok_or_else(invalid)
    }

    pub(super) async fn bind(&self, binding: &Binding) -> Result<(), Error> {
        self.declare(method::bind(binding, self.no_wait)?).await
    }

    /// Binds the exchange `to`, so that it receives the messages of the exchange `from` that match the key.
    pub(super) async fn bind_exchange(&self, from: &str, to: &str, key: &str) -> Result<(), Error> {
        self.declare(method::bind_exchange(from, to, key, self.no_wait)?).await
    }
}
