//! The broker is away just when the last part of a chord has ended.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use celeriac::broker::MemoryTransport;
use celeriac::extract::State;
use celeriac::workflow::chord;
use celeriac::{App, Settings, Shutdown};
use tokio::sync::Notify;
use tokio::time::sleep;

/// The first worker's way to the broker, and what has run.
struct Outage {
    broker: MemoryTransport,
    was_cut: AtomicBool,
    cut: Notify,
    bodies: AtomicUsize,
}

#[celeriac::task(acks_late)]
async fn part(State(outage): State<Arc<Outage>>) {
    if !outage.was_cut.swap(true, Ordering::Relaxed) {
        outage.broker.halt();
        outage.cut.notify_one();
    }
}

#[celeriac::task]
async fn body(State(outage): State<Arc<Outage>>, _results: Vec<()>) {
    outage.bodies.fetch_add(1, Ordering::Relaxed);
}

/// The part goes to a second worker after `length`, while the first one still tries to send the body, unless it dies.
async fn bodies_after(length: Duration, dies: bool) -> usize {
    let url = format!("memory://outage-{}-{dies}", length.as_millis());
    let broker = MemoryTransport::named(&url["memory://".len()..]);
    let outage = Arc::new(Outage { broker, was_cut: false.into(), cut: Notify::new(), bodies: 0.into() });
    let app = || {
        App::builder("test")
            .broker(&url)
            .result_backend(&url)
            .task(part)
            .task(body)
            .state(outage.clone())
            .build()
            .unwrap()
    };
    let worker = |app: App, name: &str| {
        let alone = Settings { mingle: false, gossip: false, ..app.settings().clone() };
        app.worker_with(Settings { hostname: name.to_owned(), ..alone })
    };
    let (client, first) = (app(), worker(app(), "first@test"));
    let result = client.start(chord([part::new()], body::s())).await.unwrap();
    let shutdown = first.shutdown_handle();
    tokio::spawn(first.run());
    outage.cut.notified().await;
    sleep(length).await;
    // Either way it takes no more deliveries.
    shutdown.request(if dies { Shutdown::Now } else { Shutdown::Warm });
    outage.broker.resume();
    tokio::spawn(worker(app(), "second@test").run());
    result.get_timeout(Duration::from_secs(100)).await.unwrap();
    sleep(Duration::from_secs(100)).await;
    outage.bodies.load(Ordering::Relaxed)
}

#[tokio::test(start_paused = true)]
async fn the_body_is_called_once_however_long_the_broker_is_away() {
    for seconds in [1, 9, 11, 25, 61, 600] {
        for dies in [false, true] {
            assert_eq!(
                bodies_after(Duration::from_secs(seconds), dies).await,
                1,
                "{seconds} s, dies: {dies}"
            );
        }
    }
}
