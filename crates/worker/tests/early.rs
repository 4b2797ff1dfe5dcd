//! An early task starts only when the broker has its acknowledgement.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use celeriac_broker::{Event, Prefetch, Subscription};
use celeriac_protocol::Value;
use celeriac_worker::{Call, Shutdown, TaskOptions};

use crate::support::{Rig, eventually, task};

/// The first worker loses its broker in the middle of a task, as at a kill.
#[tokio::test]
async fn a_kill_returns_no_short_task_that_has_started() {
    const SENT: usize = 1000;
    const STARTED: usize = 333;
    let (rig, started) = (Rig::new(), Arc::new(Mutex::new(BTreeSet::new())));
    let (broker, ids) = (rig.transport.clone(), started.clone());
    let rig = rig.with(task("short", TaskOptions::default(), move |task, _| {
        let (broker, ids) = (broker.clone(), ids.clone());
        async move {
            let mut ids = ids.lock().unwrap();
            if ids.len() < STARTED && ids.insert(task.id().to_owned()) && ids.len() == STARTED {
                broker.halt();
            }
            Ok(Value::Null)
        }
    }));
    for id in 0..SENT {
        rig.send(&id.to_string(), Call::new("short", Vec::new())).await;
    }
    let worker = rig.start();
    eventually("the kill", || async { (started.lock().unwrap().len() == STARTED).then_some(()) }).await;
    worker.end(Shutdown::Cold).await.unwrap();

    rig.transport.resume();
    let (left, connection) = (rig.len("celery").await, rig.connection().await);
    assert!(left as usize >= SENT - STARTED - 64, "{left}");
    let (session, mut inbox) = connection.open_session(Prefetch::Session(0)).await.unwrap();
    session.subscribe(&Subscription::new("celery")).await.unwrap();
    for _ in 0..left {
        let Some(Event::Delivery(delivery)) = inbox.recv().await else { panic!("no delivery") };
        let id = delivery.message.headers.get("id").and_then(Value::as_str).unwrap();
        assert!(!started.lock().unwrap().contains(id), "{id} would run again");
    }
}
