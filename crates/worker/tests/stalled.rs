//! A broker that accepts no messages, like RabbitMQ when it is short of memory. The worker still runs tasks.

use std::sync::Arc;

use celeriac_broker::{Event, MemoryTransport, Prefetch, Subscription};
use celeriac_protocol::State;
use celeriac_worker::{Call, EventSettings, GossipMode, Producer, Shutdown};
use tokio::time::{Duration, Instant};

use crate::control::client::rig;
use crate::log::Log;
use crate::mingle::Neighbour;
use crate::shim::Shim;
use crate::steps::ready;
use crate::support::{Rig, ints};

/// The longest acceptable delay, in virtual time.
const PATIENCE: Duration = Duration::from_secs(10);

/// A worker whose messages are blocked, and a client whose messages are not.
fn stalled() -> (Rig, Arc<Shim>, Arc<Producer>) {
    let rig = rig();
    let client = rig.producer.clone();
    let shim = Arc::new(Shim::stalling(rig.transport.clone()));
    (rig.sending_by(shim.clone()), shim, client)
}

async fn runs_a_task(rig: &Rig, client: &Producer, id: &str) {
    rig.connection().await.close().await;
    client.send(id.to_owned(), Call::new("echo", ints(&[1]))).await.unwrap();
    assert_eq!(rig.result(id).await.state, State::Success);
}

#[tokio::test(start_paused = true)]
async fn a_blocked_hello_does_not_delay_the_start_for_long() {
    let log = Log::record();
    let (mut rig, _shim, client) = stalled();
    rig.settings.mingle = true;
    let _neighbour = Neighbour::open(&rig, "w2@test").await;
    let (ready, mut awaited) = ready();
    let began = Instant::now();
    let worker = rig.start_as(Arc::new(rig.transport.clone()), |worker| worker.step(ready));
    awaited.wait().await;
    assert!(began.elapsed() < PATIENCE, "{:?}", began.elapsed());
    assert_eq!(log.count("mingle: the broker did not accept the request"), 1, "{log}");
    runs_a_task(&rig, &client, "a").await;
    worker.end(Shutdown::Warm).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn blocked_heartbeats_delay_neither_start_nor_end() {
    let (mut rig, shim, client) = stalled();
    rig.settings.heartbeat = true;
    let (ready, mut awaited) = ready();
    let began = Instant::now();
    let worker = rig.start_as(Arc::new(rig.transport.clone()), |worker| worker.step(ready));
    awaited.wait().await;
    assert!(began.elapsed() < PATIENCE, "{:?}", began.elapsed());
    runs_a_task(&rig, &client, "a").await;
    // It goes on when messages are accepted again, and can end when they are not.
    shim.flow();
    runs_a_task(&rig, &client, "b").await;
    shim.stall();
    let began = Instant::now();
    worker.end(Shutdown::Warm).await.unwrap();
    assert!(began.elapsed() < PATIENCE, "{:?}", began.elapsed());
}

#[tokio::test(start_paused = true)]
async fn an_event_that_is_never_confirmed_holds_up_no_later_one() {
    for routing_key in ["worker.heartbeat", "task.multi"] {
        let (mut rig, shim, client) = stalled();
        (rig.settings.heartbeat, rig.settings.task_events) = (true, true);
        let (connection, topology) =
            (rig.connection().await, EventSettings::default().listener("test", routing_key));
        connection.declare(&topology).await.unwrap();
        let (session, mut inbox) = connection.open_session(Prefetch::Unlimited).await.unwrap();
        session.subscribe(&Subscription::new(&topology.queues[0].name)).await.unwrap();
        let worker = rig.start();
        runs_a_task(&rig, &client, "a").await;
        // Until the first heartbeats and the events of the task are on their way.
        tokio::time::sleep(Duration::from_secs(3)).await;
        shim.flow();
        runs_a_task(&rig, &client, "b").await;
        let heard = tokio::time::timeout(PATIENCE, inbox.recv()).await;
        assert!(matches!(heard, Ok(Some(Event::Delivery(_)))), "{routing_key}");
        worker.end(Shutdown::Warm).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn blocked_events_do_not_delay_the_end() {
    let (mut rig, _shim, client) = stalled();
    rig.settings.task_events = true;
    let worker = rig.start();
    for id in ["a", "b", "c"] {
        runs_a_task(&rig, &client, id).await;
    }
    // By now, a message with events is being published, which never ends.
    tokio::time::sleep(Duration::from_secs(1)).await;
    let began = Instant::now();
    worker.end(Shutdown::Warm).await.unwrap();
    assert!(began.elapsed() < PATIENCE, "{:?}", began.elapsed());
}

/// For brokers that refuse messages, like a full Redis, and brokers that block.
#[tokio::test(start_paused = true)]
async fn a_blocked_broker_delays_neither_start_nor_end() {
    for (make, mode) in [
        (Shim::stalling as fn(MemoryTransport) -> Shim, GossipMode::Watch),
        (Shim::full, GossipMode::Watch),
        (Shim::full, GossipMode::Classic),
    ] {
        let log = Log::record();
        let mut rig = rig();
        let client = rig.producer.clone();
        let shim = Arc::new(make(rig.transport.clone()));
        rig = rig.sending_by(shim);
        let settings = &mut rig.settings;
        (settings.mingle, settings.gossip, settings.heartbeat, settings.task_events) =
            (true, true, true, true);
        settings.gossip_mode = mode;
        let _neighbour = Neighbour::open(&rig, "w2@test").await;
        let (ready, mut awaited) = ready();
        let began = Instant::now();
        let worker = rig.start_as(Arc::new(rig.transport.clone()), |worker| worker.step(ready));
        awaited.wait().await;
        runs_a_task(&rig, &client, "a").await;
        // Long enough to become the leader and send beats.
        tokio::time::sleep(Duration::from_secs(20)).await;
        runs_a_task(&rig, &client, "b").await;
        worker.end(Shutdown::Warm).await.unwrap();
        assert!(began.elapsed() < 5 * PATIENCE, "{:?}", began.elapsed());
        assert_eq!(log.count("Connection to broker lost"), 0, "{log}");
        assert_eq!(log.count("Trying again in"), 0, "{log}");
    }
}
