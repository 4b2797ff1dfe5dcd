use std::time::Duration;

use amqprs::channel::{
    Channel, ExchangeBindArguments, ExchangeDeclareArguments, QueueBindArguments, QueueDeclareArguments,
    QueueDeleteArguments, QueuePurgeArguments,
};
use celeriac_broker::{Binding, Error, Exchange, Queue, QueueLoad};

use crate::convert;
use crate::io::OnIo;
use crate::link::{GRACE, Link};

/// How long the broker may take to delete the messages of a queue, which may be millions.
const DELETING: Duration = Duration::from_secs(600).saturating_sub(GRACE);

/// A channel for one operation, which may need several commands.
pub(super) struct OperationChannel {
    pub channel: OnIo<Channel>,
    pub link: Link,
    /// Whether declarations are sent without waiting for their answers. The next command that waits reports
    /// their failure.
    pub no_wait: bool,
}

impl OperationChannel {
    pub async fn declare_exchange(&self, exchange: &Exchange) -> Result<(), Error> {
        convert::check_short_string("the exchange's name", &exchange.name)?;
        let mut arguments = ExchangeDeclareArguments::new(&exchange.name, exchange.kind.as_str());
        arguments.durable(exchange.durable).auto_delete(exchange.auto_delete).no_wait(self.no_wait);
        arguments.arguments(convert::exchange_arguments(&exchange.arguments)?);
        self.link.ask("exchange.declare", self.channel.exchange_declare(arguments)).await
    }

    pub async fn find_exchange(&self, name: &str) -> Result<(), Error> {
        convert::check_short_string("the exchange's name", name)?;
        let arguments = ExchangeDeclareArguments::new(name, "direct").passive(true).finish();
        self.link.ask("exchange.declare", self.channel.exchange_declare(arguments)).await
    }

    pub async fn declare_queue(&self, queue: &Queue) -> Result<(), Error> {
        convert::check_short_string("the queue's name", &queue.name)?;
        let mut arguments = QueueDeclareArguments::new(&queue.name);
        arguments.durable(queue.durable).exclusive(queue.exclusive).auto_delete(queue.auto_delete);
        arguments.no_wait(self.no_wait).arguments(convert::queue_arguments(queue)?);
        self.link.ask("queue.declare", self.channel.queue_declare(arguments)).await.map(drop)
    }

    /// The number of messages that wait in an existing queue.
    pub async fn count(&self, queue: &str) -> Result<QueueLoad, Error> {
        convert::check_short_string("the queue's name", queue)?;
        let mut arguments = QueueDeclareArguments::new(queue);
        arguments.passive(true);
        let found = self.link.ask("queue.declare", self.channel.queue_declare(arguments)).await?;
        let (_, messages, consumers) = found.unwrap_or_default();
        Ok(QueueLoad { messages: messages.into(), consumers: consumers as usize })
    }

    /// Deletes the messages that wait in a queue, and returns their number.
    pub async fn purge(&self, queue: &str) -> Result<u64, Error> {
        let purging = self.channel.queue_purge(QueuePurgeArguments::new(queue));
        Ok(self.link.ask_within(DELETING, "queue.purge", purging).await?.unwrap_or_default().into())
    }

    pub async fn delete_queue(&self, queue: &str) -> Result<(), Error> {
        let deleting = self.channel.queue_delete(QueueDeleteArguments::new(queue));
        self.link.ask_within(DELETING, "queue.delete", deleting).await.map(drop)
    }

    pub async fn bind(&self, binding: &Binding) -> Result<(), Error> {
        convert::check_short_string("the binding's key", &binding.routing_key)?;
        let mut arguments = QueueBindArguments::new(&binding.queue, &binding.exchange, &binding.routing_key);
        arguments.no_wait(self.no_wait);
        self.link.ask("queue.bind", self.channel.queue_bind(arguments)).await
    }

    /// Binds the exchange `to`, so that it receives the messages of the exchange `from` that match the key.
    pub async fn bind_exchange(&self, from: &str, to: &str, key: &str) -> Result<(), Error> {
        convert::check_short_string("the binding's key", key)?;
        let mut arguments = ExchangeBindArguments::new(to, from, key);
        arguments.no_wait(self.no_wait);
        self.link.ask("exchange.bind", self.channel.exchange_bind(arguments)).await
    }
}
