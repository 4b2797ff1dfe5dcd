//! Publishes messages, and decides which channel each one uses.
//!
//! All messages share one channel in confirm mode. RabbitMQ closes a channel when it refuses a message, and
//! all other unconfirmed messages of that channel are lost with it. This has two consequences:
//! - Messages that were lost with another one are sent again.
//! - A message that may be refused, because it is large or was already lost once for an unclear reason, is
//!   sent alone on a channel of its own.
//!
//! No message waits for the confirm of another one. `stall_watch` gives up those that are never confirmed.

mod publisher;
mod stall_watch;
mod unconfirmed;

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use celeriac_broker::{Address, Error, Published};
use celeriac_protocol::Message;
use tokio::sync::{Mutex, Semaphore};

use self::publisher::Publisher;
use self::stall_watch::Stalls;
use self::unconfirmed::PublishError;
use crate::io;
use crate::link::Link;

/// The number of messages that can have a channel of their own at the same time. RabbitMQ allows about 2,000
/// channels for each connection.
const OWN_CHANNELS: usize = 16;
/// How often a message is sent again because the broker has refused others.
const RESENDS: usize = 10;

pub(crate) struct Publishers {
    link: Link,
    max_message_size: Arc<AtomicUsize>,
    shared: Mutex<Option<Arc<Publisher>>>,
    own_channels: Semaphore,
    stalls: Arc<Stalls>,
}

impl Publishers {
    pub(crate) fn new(link: Link, max_message_size: Arc<AtomicUsize>) -> Self {
        Publishers {
            link,
            max_message_size,
            shared: Mutex::default(),
            own_channels: Semaphore::new(OWN_CHANNELS),
            stalls: Arc::default(),
        }
    }

    /// Whether new messages are held back, because a confirm is late and the broker has not answered a ping since.
    pub(crate) fn is_holding_back(&self) -> bool {
        self.stalls.is_holding_back()
    }

    /// The channel that messages share, opened if there is none.
    async fn shared(&self) -> Result<Arc<Publisher>, Error> {
        let mut slot = self.shared.lock().await;
        if let Some(publisher) = slot.as_ref().filter(|publisher| publisher.is_usable()) {
            return Ok(publisher.clone());
        }
        let publisher = self.open().await?;
        *slot = Some(publisher.clone());
        Ok(publisher)
    }

    /// Opens a channel. A task fails its unconfirmed messages when the connection ends or their confirms are overdue.
    async fn open(&self) -> Result<Arc<Publisher>, Error> {
        let publisher = Arc::new(Publisher::open(self.link.clone()).await?);
        let (watched, link) = (Arc::downgrade(&publisher), self.link.clone());
        let stalls = stall_watch::run(watched.clone(), link.clone(), self.stalls.clone());
        io::spawn(async move {
            tokio::select! {
                biased;
                error = link.ended() => watched.upgrade().inspect(|publisher| publisher.fail(error)),
                // The publisher was dropped.
                () = stalls => None,
            };
        });
        Ok(publisher)
    }

    /// Publishes a message and waits for its confirm. A refusal for its size sets `max_message_size` to the limit.
    pub(crate) async fn publish(&self, address: &Address, message: Message) -> Result<Published, Error> {
        let mut needs_own_channel = message.body.len() > self.max_message_size.load(Relaxed);
        let mut resends = 0..RESENDS;
        loop {
            let _permit = if needs_own_channel { self.own_channels.acquire().await.ok() } else { None };
            let publisher = if needs_own_channel { self.open().await? } else { self.shared().await? };
            match publisher.publish(address, &message).await {
                // The channel has closed because of another message, so this one is sent again.
                Err(PublishError::OtherRefused(_)) if resends.next().is_some() => {}
                // It is unclear which message has closed the channel, so this one is sent again alone.
                Err(PublishError::MaybeRefused(_)) if !needs_own_channel => needs_own_channel = true,
                Err(
                    PublishError::OtherRefused(error)
                    | PublishError::MaybeRefused(error)
                    | PublishError::Final(error),
                ) => {
                    if let Error::TooLarge { limit, .. } = error {
                        self.max_message_size.store(limit, Relaxed);
                    }
                    return Err(error);
                }
                Ok(published) => return Ok(published),
            }
        }
    }
}

#[cfg(test)]
mod ci {
    use std::time::Duration;

    use celeriac_broker::{BrokerUrl, Transport};
    use tokio::task::spawn_blocking;

    use super::*;
    use crate::AmqpTransport;

    const DEADLINE: Duration = Duration::from_secs(60);

    #[tokio::test]
    async fn any_number_of_messages_can_use_channels_of_their_own() {
        io::serve_here();
        let vhost = spawn_blocking(|| celeriac_testkit::rabbitmq().vhost()).await.unwrap();
        let url = format!("{}?connection_timeout=60000", vhost.url());
        let transport = AmqpTransport::new(BrokerUrl::parse(&url).unwrap()).unwrap();
        transport.max_message_size.store(0, Relaxed);
        let connection = transport.connect().await.unwrap();
        let tasks = || tokio::runtime::Handle::current().metrics().num_alive_tasks();
        let before = tasks();
        // More than the channels that a connection can have.
        let publish = |_| {
            let (connection, message) =
                (connection.clone(), Message { body: "x".into(), ..Message::default() });
            tokio::spawn(async move { connection.publish(&Address::queue("none"), message).await })
        };
        let publishing: Vec<_> = (0..3_000).map(publish).collect();
        for published in publishing {
            let published = tokio::time::timeout(DEADLINE, published).await;
            assert_eq!(published.unwrap().unwrap(), Ok(Published::Accepted));
        }
        let ended = async {
            while tasks() > before {
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        };
        tokio::time::timeout(DEADLINE, ended).await.expect("all tasks end");
        connection.close().await;
        spawn_blocking(move || drop(vhost)).await.unwrap();
    }
}
