//! Sessions on a scripted queue, in virtual time.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_trait::async_trait;
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio::time::sleep;

use super::queue::{Demand, Leased, LeasedQueue, LeasedQueues, QueueLimits};
use super::sessions::Sessions;
use crate::{Envelope, Error, Event, Inbox, Prefetch, Session, Settlement, Subscription};

/// Supplies what the test says, whatever the demand, and logs the other calls.
struct Scripted {
    batches: tokio::sync::Mutex<mpsc::UnboundedReceiver<Vec<Leased>>>,
    log: Mutex<Vec<String>>,
    counts_deliveries: bool,
    holds_rejected: AtomicBool,
    /// Extensions stall while a test holds it.
    network: tokio::sync::Mutex<()>,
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

    fn counts_deliveries(&self) -> bool {
        self.counts_deliveries
    }

    fn holds_rejected(&self) -> bool {
        self.holds_rejected.load(Ordering::Relaxed)
    }

    fn group(&self, message: &Leased) -> Option<String> {
        message.receipt.split_once('/').map(|(_, group)| group.to_owned())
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
        drop(self.network.lock().await);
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
        Scene::with(prefetch, false).await
    }

    async fn with(prefetch: u16, counts_deliveries: bool) -> Self {
        let (batches, receiver) = mpsc::unbounded_channel();
        let queue = Arc::new(Scripted {
            batches: receiver.into(),
            log: Mutex::default(),
            counts_deliveries,
            holds_rejected: false.into(),
            network: ().into(),
        });
        let sessions =
            Sessions::new("test", Handle::current(), Arc::new(queue.clone()), Duration::from_secs(5));
        let (session, inbox) = sessions.open(Prefetch::Session(prefetch)).unwrap();
        session.subscribe(&Subscription::new("q")).await.unwrap();
        Scene { queue, batches, sessions, session, inbox }
    }

    /// The first letter of a receipt is the id of its message. Its group follows a slash.
    async fn supply(&self, receipts: &str) {
        let leased = |receipt: &str| Leased {
            id: receipt[..1].into(),
            receipt: receipt.into(),
            envelope: Envelope { routing_key: receipt.into(), ..Envelope::default() },
        };
        self.batches.send(receipts.split(' ').map(leased).collect()).unwrap();
        sleep(Duration::from_millis(1)).await;
    }

    /// The receipts of the new deliveries after these settlements.
    async fn delivered_after(&mut self, settlements: &[Settlement]) -> String {
        self.session.settle(settlements).await.unwrap();
        sleep(Duration::from_millis(1)).await;
        let receipts = std::iter::from_fn(|| match self.inbox.try_recv() {
            Ok(Event::Delivery(delivery)) => Some(delivery.routing_key),
            _ => None,
        });
        receipts.collect::<Vec<_>>().join(" ")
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
async fn a_rejected_message_can_stay_leased_until_the_session_ends() {
    let mut scene = Scene::new(1).await;
    scene.queue.holds_rejected.store(true, Ordering::Relaxed);
    scene.supply("a1 b1").await;
    assert_eq!(scene.delivered_after(&[Settlement::Reject(1)]).await, "a1 b1");
    scene.session.settle(&[Settlement::Ack(2)]).await.unwrap();
    assert_eq!(scene.calls_within(31).await, "delete b1, 60s a1");
    scene.session.close().await;
    assert_eq!(scene.calls_within(600).await, "0ns a1");
}

#[tokio::test(start_paused = true)]
async fn the_claim_ends_before_a_lease_whose_extension_stalls() {
    let scene = Scene::new(1).await;
    scene.supply("a1").await;
    let claim = scene.session.claim().unwrap();
    sleep(Duration::from_secs(600)).await;
    assert!(claim.holds());
    let stall = scene.queue.network.lock().await;
    sleep(Duration::from_secs(50)).await;
    assert!(!claim.holds());
    drop(stall);
    sleep(Duration::from_millis(1)).await;
    assert!(claim.holds());
}

#[tokio::test(start_paused = true)]
async fn a_freeze_beyond_the_lease_forfeits_what_was_delivered_before() {
    for (seconds, is_covered) in [(59, true), (61, false)] {
        let scene = Scene::new(2).await;
        scene.supply("a1").await;
        tokio::time::advance(Duration::from_secs(seconds)).await;
        assert_eq!(scene.calls_within(1).await, "60s a1");
        scene.supply("b1").await;
        let claim = scene.session.claim().unwrap();
        assert_eq!([claim.covers(1), claim.covers(2)], [is_covered, true]);
    }
}

#[tokio::test(start_paused = true)]
async fn messages_without_a_slot_are_released_in_batches() {
    let scene = Scene::new(1).await;
    scene.supply("a1 b1 c1 d1").await;
    assert_eq!(scene.calls_within(2).await, "0ns b1 c1, 0ns d1");
    assert!(!scene.session.counts_deliveries());
    assert_eq!(scene.inbox.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_queue_that_counts_deliveries_gets_nothing_back_for_lack_of_a_slot() {
    let mut scene = Scene::with(1, true).await;
    scene.supply("a1 b1").await;
    assert!(scene.session.counts_deliveries());
    // No demand is open, so this one stays with the broker.
    scene.supply("c1").await;
    for _ in 0..3 {
        let calls = scene.calls_within(21).await;
        assert!(calls == "60s a1 b1" || calls == "60s b1 a1", "{calls}");
    }
    assert_eq!(scene.delivered_after(&[Settlement::Ack(1)]).await, "a1 b1");
    assert_eq!(scene.delivered_after(&[Settlement::Ack(2)]).await, "c1");
}

#[tokio::test(start_paused = true)]
async fn no_message_overtakes_an_earlier_one_of_its_group() {
    for (refusal, expected) in
        [(Settlement::Requeue(3), "0ns b/g c/g"), (Settlement::Reject(3), "delete b/g, 0ns c/g")]
    {
        let mut scene = Scene::new(5).await;
        scene.supply("a/g b/g c/g x/h").await;
        assert_eq!(scene.delivered_after(&[]).await, "a/g x/h");
        assert_eq!(scene.calls_within(5).await, "");
        assert_eq!(scene.delivered_after(&[Settlement::Ack(1)]).await, "b/g");
        assert_eq!(scene.calls_within(1).await, "delete a/g");
        assert_eq!(scene.delivered_after(&[refusal]).await, "");
        assert_eq!(scene.calls_within(1).await, expected);
        scene.supply("c/g d/g").await;
        scene.session.unsubscribe("q").await.unwrap();
        assert_eq!(scene.delivered_after(&[]).await, "c/g");
        assert_eq!(scene.calls_within(1).await, "0ns d/g");
    }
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
    let scene = Scene::new(1).await;
    scene.supply("a1 a2").await;
    assert_eq!(scene.calls_within(5).await, "");
    scene.session.settle(&[Settlement::Ack(1)]).await.unwrap();
    assert_eq!(scene.calls_within(1).await, "delete a2");
    assert_eq!(scene.inbox.len(), 1);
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
