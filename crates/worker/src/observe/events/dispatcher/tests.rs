use celeriac_broker::{MemoryTransport, Prefetch, Subscription};

use super::*;

fn dispatcher(transport: &MemoryTransport) -> Dispatcher {
    let settings = Settings { hostname: "w1@test".into(), task_events: true, ..Settings::default() };
    let publisher = Arc::new(PublisherConnection::new(Arc::new(transport.clone())));
    Dispatcher::new(
        &settings,
        EventFormat::default(),
        Arc::default(),
        publisher,
        Arc::default(),
        Arc::default(),
    )
}

#[tokio::test]
async fn events_wait_until_they_can_be_sent() {
    let transport = MemoryTransport::new();
    transport.halt();
    let dispatcher = dispatcher(&transport);
    dispatcher.send("task-test", Map::from_iter([("number", Value::Int(7))]));
    assert!(dispatcher.flush().await.is_err());
    let kept = dispatcher.unsent.take();
    assert_eq!(kept.events[0].fields.get("number"), Some(&Value::Int(7)));
}

#[tokio::test(start_paused = true)]
async fn the_last_events_are_sent_when_the_broker_has_just_come_back() {
    let transport = MemoryTransport::new();
    transport.halt();
    let dispatcher = dispatcher(&transport);
    dispatcher.send("task-test", Map::default());
    let running = dispatcher.run();
    tokio::pin!(running);
    tokio::time::timeout(Duration::from_millis(1), &mut running).await.unwrap_err();
    transport.resume();
    dispatcher.end();
    running.await;
    assert!(dispatcher.unsent.take().events.is_empty());
}

#[tokio::test]
async fn only_events_of_tasks_are_sent_together() {
    let transport = MemoryTransport::new();
    let dispatcher = dispatcher(&transport);
    for kind in ["task-a", "task-b", "worker-c-d", "worker-e", "my-f", "task-g"] {
        dispatcher.send(kind, Map::default());
    }
    let connection = dispatcher.publisher.connection().await.unwrap();
    let topology = EventSettings::default().listener("test", "#");
    connection.declare(&topology).await.unwrap();
    let (session, mut inbox) = connection.open_session(Prefetch::Unlimited).await.unwrap();
    session.subscribe(&Subscription::new(&topology.queues[0].name)).await.unwrap();
    dispatcher.flush().await.unwrap();
    let mut sent = Vec::new();
    for _ in 0..5 {
        let Some(celeriac_broker::Event::Delivery(delivery)) = inbox.recv().await else { panic!() };
        let body = delivery.message.decode(&Default::default()).unwrap();
        sent.push((delivery.routing_key, body.as_list().map(<[_]>::len)));
    }
    let sent: Vec<_> = sent.iter().map(|(key, count)| (key.as_str(), *count)).collect();
    let expected = [
        ("task.multi", Some(2)),
        ("worker.c.d", None),
        ("worker.e", None),
        ("my.f", None),
        ("task.multi", Some(1)),
    ];
    assert_eq!(sent, expected);
}

#[tokio::test(start_paused = true)]
async fn the_first_event_is_sent_at_once_and_those_that_follow_closely_are_collected() {
    let transport = MemoryTransport::new();
    let dispatcher = dispatcher(&transport);
    let mut running = Box::pin(dispatcher.run());
    let mut waiting = Vec::new();
    for _ in 0..4 {
        dispatcher.send("task-test", Map::default());
        tokio::time::timeout(COLLECT * 2 / 5, &mut running).await.unwrap_err();
        waiting.push(dispatcher.unsent.take().events.len());
    }
    assert_eq!(waiting, [0, 1, 0, 1]);
}
