use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use celeriac_amqp::AmqpTransport;
use celeriac_broker::{BrokerUrl, MemoryTransport, PublisherConnection, Queue, Topology, Transport};
use celeriac_protocol::TaskMeta;
use celeriac_results::conformance::{Fixture, Stores, id};
use celeriac_results::{Error, ReplyTo, RpcStore, Settings};

pub fn stores(transport: &Arc<dyn Transport>, settings: Settings) -> Stores {
    let open = || {
        Arc::new(RpcStore::new(Arc::new(PublisherConnection::new(Arc::clone(transport))), settings.clone()))
    };
    Stores { caller: open(), worker: open() }
}

/// A busy machine may miss the default time limit for connecting.
pub fn amqp(url: &str) -> Arc<dyn Transport> {
    let url = format!("{url}?connection_timeout=60000");
    Arc::new(AmqpTransport::new(BrokerUrl::parse(&url).unwrap()).unwrap())
}

struct Memory;

#[async_trait]
impl Fixture for Memory {
    async fn open(&self, settings: Settings) -> Stores {
        let transport: Arc<dyn Transport> = Arc::new(MemoryTransport::new());
        stores(&transport, settings)
    }
}

mod by_memory {
    use super::Memory;

    celeriac_results::suite!(Memory);
}

struct Amqp;

#[async_trait]
impl Fixture for Amqp {
    async fn open(&self, settings: Settings) -> Stores {
        stores(&amqp(&celeriac_testkit::rabbitmq().url()), settings)
    }
}

mod by_amqp {
    use super::Amqp;

    celeriac_results::suite!(Amqp);
}

#[tokio::test]
async fn replies_without_a_caller_are_discarded() {
    let stores = stores(&(Arc::new(MemoryTransport::new()) as _), Settings::default());
    let meta = TaskMeta::success(id(), 1);
    stores.worker.store(&meta, None).await.unwrap();
    stores.worker.store(&meta, Some(&ReplyTo::default())).await.unwrap();
    let gone = ReplyTo { queue: "no-such-queue".to_owned(), correlation_id: meta.id.clone() };
    stores.worker.store(&meta, Some(&gone)).await.unwrap();
    stores.close().await;
}

/// The caller may know a task by another id than the task's own. Replies that it does not expect are not
/// kept.
#[tokio::test]
async fn replies_are_identified_by_their_correlation_id() {
    let stores = stores(&(Arc::new(MemoryTransport::new()) as _), Settings::default());
    let (known, last) = (id(), TaskMeta::success(id(), 2));
    stores.caller.expect(&known).await.unwrap();
    stores.caller.expect(&last.id).await.unwrap();
    let meta = TaskMeta::success(id(), 1);
    let queue = stores.caller.reply_to().unwrap();
    stores.worker.store(&meta, Some(&ReplyTo { queue, correlation_id: known.clone() })).await.unwrap();
    assert_eq!(stores.wait(&known).await, meta);
    stores.store(&meta).await.unwrap();
    stores.store(&last).await.unwrap();
    stores.wait(&last.id).await;
    assert_eq!(stores.caller.fetch(&meta.id).await.unwrap(), TaskMeta::pending(&meta.id));
    stores.close().await;
}

/// The broker reports a locked queue and a missing permission in the same way.
#[tokio::test(start_paused = true)]
async fn a_queue_that_remains_locked_is_an_error() {
    let transport = MemoryTransport::new();
    let stores = stores(&(Arc::new(transport.clone()) as _), Settings::default());
    let expected = id();
    stores.caller.expect(&expected).await.unwrap();
    let queue = Queue { exclusive: true, ..Queue::new(stores.caller.reply_to().unwrap()) };
    transport.halt();
    transport.resume();
    let other = transport.connect().await.unwrap();
    other.declare(&Topology { queues: vec![queue], ..Topology::default() }).await.unwrap();
    let waited = tokio::time::timeout(Duration::from_secs(600), stores.caller.wait(&expected)).await;
    let error = waited.expect("an end").unwrap_err();
    assert!(matches!(error, Error::Unavailable { .. }), "{error}");
    stores.close().await;
}

#[tokio::test]
async fn the_queue_has_the_same_properties_as_in_celery() {
    let vhost = celeriac_testkit::rabbitmq().vhost();
    let stores = stores(&amqp(&vhost.url()), Settings::default());
    stores.caller.expect(&id()).await.unwrap();
    let name = stores.caller.reply_to().unwrap();
    let path = format!("queues/{}/{name}", vhost.name());
    let queue = celeriac_testkit::rabbitmq().management(&path);
    let flags = ["durable", "auto_delete", "exclusive"].map(|flag| queue[flag].as_bool());
    assert_eq!(flags, [Some(false), Some(true), Some(false)], "{queue}");
    assert_eq!(queue["arguments"], serde_json::json!({"x-expires": 86_400_000}), "{queue}");
    stores.close().await;
}
