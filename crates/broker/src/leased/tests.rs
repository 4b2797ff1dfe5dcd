//! Sessions on a scripted queue, in virtual time.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_trait::async_trait;
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio::time::sleep;

use super::queue::{Demand, Leased, LeasedQueue, LeasedQueues, QueueLimits};
use super::sessions::Sessions;
use crate::{Envelope, Error, Inbox, Prefetch, Session, Settlement, Subscription};

/// Supplies what the test says, whatever the demand, and logs the other calls.
struct Scripted {
    batches: tokio::sync::Mutex<mpsc::UnboundedReceiver<Vec<Leased>>>,
    log: Mutex<Vec<String>>,
}

#[async_trait]
impl LeasedQueues for Arc<Scripted> {
    async fn open(&self, _: &str) -> Result<Arc<dyn LeasedQueue>, Error> {
        Ok(self.clone())
    }
}

#[async_trait]
impl LeasedQueue for Scripted {
    fn limits(&self) -> QueueLimits {
        let lease = Duration::from_secs(60);
        QueueLimits {
            lease,
            receive_batch: 10,
            unlimited_batch: 10,
            receivers: 1,
            settle_batch: 2,
            settlers: 1,
        }
    }

    async fn receive(&self, demand: &Demand) -> Result<(), Error> {
        demand.supply(self.batches.lock().await.recv().await.unwrap());
        Ok(())
    }

    async fn delete(&self, receipts: &[String]) -> Result<(), Error> {
        self.log.lock().unwrap().push(format!("delete {}", receipts.join(" ")));
        Ok(())
    }

    async fn extend(&self, receipts: &[String], lease: Duration) -> Result<(), Error> {
        self.log.lock().unwrap().push(format!("{lease:?} {}", receipts.join(" ")));
        Ok(())
    }
}

struct Scene {
    queue: Arc<Scripted>,
    batches: mpsc::UnboundedSender<Vec<Leased>>,
    sessions: Sessions,
    session: Arc<dyn Session>,
    inbox: Inbox,
}

impl Scene {
    async fn new(prefetch: u16) -> Self {
        let (batches, receiver) = mpsc::unbounded_channel();
        let queue = Arc::new(Scripted { batches: receiver.into(), log: Mutex::default() });
        let sessions =
            Sessions::new("test", Handle::current(), Arc::new(queue.clone()), Duration::from_secs(5));
        let (session, inbox) = sessions.open(Prefetch::Session(prefetch)).unwrap();
        session.subscribe(&Subscription::new("q")).await.unwrap();
        Scene { queue, batches, sessions, session, inbox }
    }

    /// The first letter of a receipt is the id of its message.
    async fn supply(&self, receipts: &str) {
        let leased = |receipt: &str| Leased {
            id: receipt[..1].into(),
            receipt: receipt.into(),
            envelope: Envelope::default(),
        };
        self.batches.send(receipts.split(' ').map(leased).collect()).unwrap();
        sleep(Duration::from_millis(1)).await;
    }

    async fn calls_within(&self, seconds: u64) -> String {
        sleep(Duration::from_secs(seconds)).await;
        std::mem::take(&mut *self.queue.log.lock().unwrap()).join(", ")
    }
}

#[tokio::test(start_paused = true)]
async fn a_lease_is_extended_until_it_is_settled() {
    let scene = Scene::new(1).await;
    scene.supply("a1").await;
    assert_eq!(scene.calls_within(31).await, "60s a1");
    assert_eq!(scene.calls_within(20).await, "60s a1");
    scene.session.settle(&[Settlement::Ack(1)]).await.unwrap();
    assert_eq!(scene.calls_within(600).await, "delete a1");
}

#[tokio::test(start_paused = true)]
async fn messages_without_a_slot_are_released_in_batches() {
    let scene = Scene::new(1).await;
    scene.supply("a1 b1 c1 d1").await;
    assert_eq!(scene.calls_within(2).await, "0ns b1 c1, 0ns d1");
    assert_eq!(scene.inbox.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_repeated_message_is_delivered_once() {
    let scene = Scene::new(5).await;
    scene.supply("a1 a2").await;
    scene.supply("a3").await;
    scene.session.settle(&[Settlement::Ack(1)]).await.unwrap();
    assert_eq!(scene.calls_within(1).await, "delete a3");
    scene.supply("a4").await;
    assert_eq!(scene.calls_within(60).await, "delete a4");
    assert_eq!(scene.inbox.len(), 1);
    // Much later it is a replay, which an operator has asked for.
    scene.supply("a5").await;
    assert_eq!(scene.inbox.len(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_copy_that_waits_for_a_slot_is_neither_delivered_nor_released() {
    for (seconds, expected) in [(0, "delete a1 a2"), (5, "delete a2")] {
        let scene = Scene::new(1).await;
        scene.supply("a1 a2").await;
        assert_eq!(scene.calls_within(seconds).await, "");
        scene.session.settle(&[Settlement::Ack(1)]).await.unwrap();
        assert_eq!(scene.calls_within(1).await, expected);
        assert_eq!(scene.inbox.len(), 1);
    }
}

#[tokio::test(start_paused = true)]
async fn closing_sends_settlements_and_releases_what_still_arrives() {
    let scene = Scene::new(5).await;
    scene.supply("a1 b1").await;
    scene.session.settle(&[Settlement::Ack(1)]).await.unwrap();
    tokio::join!(scene.sessions.close(), async {
        assert_eq!(scene.calls_within(1).await, "delete a1, 0ns b1");
        scene.supply("c1").await;
    });
    assert_eq!(scene.calls_within(0).await, "0ns c1");
}
