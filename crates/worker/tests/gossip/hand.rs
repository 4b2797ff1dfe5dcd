//! Handmade workers.

use std::sync::Arc;

use celeriac_broker::{
    Address, Connection, Event, Inbox, Prefetch, Session, Settlement, Subscription, Transport,
};
use celeriac_cluster::NodeId;
use celeriac_cluster::membership::message::{Beat, Key, Message as Word};
use celeriac_protocol::codec::Accept;
use celeriac_protocol::control::Request;
use celeriac_protocol::{Map, Value};
use celeriac_worker::{ClusterExchange, ControlSettings, EventSettings};
use tokio::time::{Duration, timeout};

use super::party::Party;

/// A handmade client of the cluster exchange or of remote control.
pub struct Hand {
    pub connection: Arc<dyn Connection>,
    pub session: Arc<dyn Session>,
    inbox: Inbox,
}

impl Hand {
    pub async fn open(party: &Party, topology: celeriac_broker::Topology) -> Self {
        let connection = party.transport.connect().await.unwrap();
        connection.declare(&topology).await.unwrap();
        let (session, inbox) = connection.open_session(Prefetch::Unlimited).await.unwrap();
        session.subscribe(&Subscription::new(&topology.queues[0].name)).await.unwrap();
        Hand { connection, session, inbox }
    }

    /// With a queue for these routing keys on the cluster exchange.
    pub async fn on_cluster(party: &Party, keys: &[Key]) -> Self {
        Hand::named("hand", party, keys).await
    }

    pub async fn named(name: &str, party: &Party, keys: &[Key]) -> Self {
        Hand::open(party, EventSettings::default().cluster_box(name, keys)).await
    }

    pub fn is_quiet(&self) -> bool {
        self.inbox.is_empty()
    }

    /// With the mailbox of a node, which receives every `hello`.
    pub async fn node(party: &Party) -> Self {
        Hand::open(party, ControlSettings::default().mailbox("python@test")).await
    }

    /// The next message; `None` if there is none within five seconds.
    pub async fn next(&mut self) -> Option<Value> {
        let event = timeout(Duration::from_secs(5), self.inbox.recv()).await.ok()?;
        let Some(Event::Delivery(delivery)) = event else { panic!("the session ended") };
        self.session.settle(&[Settlement::Ack(delivery.tag)]).await.unwrap();
        Some(delivery.message.decode(&Accept::default()).unwrap())
    }

    pub async fn word(&mut self) -> Word {
        Word::read(&self.next().await.expect("a word")).unwrap()
    }

    /// The next request that is addressed to all.
    pub async fn hello(&mut self) -> Option<Map> {
        Some(Request::read(self.next().await?).unwrap().arguments)
    }

    pub async fn say(&self, key: Key, word: &Word) {
        let exchange = ClusterExchange::new(&EventSettings::default(), &Default::default(), None, None);
        let address = Address::exchange(exchange.name(), key.to_string());
        self.connection.publish(&address, exchange.encode(word).await.unwrap()).await.unwrap();
    }
}

/// The beat of a new leader.
pub fn beat() -> Beat {
    Beat {
        node: NodeId(7),
        hostname: "lead@test".into(),
        term: 1,
        seq: 1,
        interval: 5.0,
        version: 1,
        size: 1,
        digest: 1,
        watchers: vec![NodeId(7)],
        sure: true,
        revoked: 0,
        clock: 1,
    }
}
