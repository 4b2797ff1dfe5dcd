//! Children that reach their limits, and jobs that move to other children.

use std::collections::HashMap;

use celeriac_protocol::Value;
use celeriac_worker::{Settings, Shutdown};

use super::{Rig, gone};

fn many(settings: &mut Settings) {
    settings.prefetch_multiplier = 100;
}

#[tokio::test]
async fn no_task_is_lost_when_a_child_reaches_its_task_limit() {
    let limit = vec![("max_tasks_per_child", Value::from(30))];
    let rig = Rig::start_as("prefork", 2, limit, many).await;
    for number in 0..200 {
        rig.send(&number.to_string(), "pid", Vec::new()).await;
    }
    let mut runs: HashMap<String, usize> = HashMap::new();
    for number in 0..200 {
        let stored = rig.stored(&number.to_string(), "SUCCESS").await;
        let pid = stored.split("\"result\": ").nth(1).and_then(|rest| rest.split(',').next());
        *runs.entry(pid.unwrap().to_owned()).or_default() += 1;
    }
    assert!(runs.len() >= 7 && runs.values().all(|runs| *runs <= 30), "{runs:?}");
    rig.wait("all to be heard", || (rig.counters.succeeded.value() == 200).then_some(())).await;
    assert_eq!((rig.counters.started.value(), rig.len("celery").await), (200, 0));
    rig.end(Shutdown::Warm).await;
}

#[tokio::test]
async fn no_short_task_waits_behind_a_long_one_of_the_same_packet() {
    let rig = Rig::start_with(2, many).await;
    for number in 0..50 {
        rig.send(&format!("quick-{number}"), "until", Vec::new()).await;
    }
    rig.wait("them to be known", || (rig.counters.succeeded.value() == 50).then_some(())).await;
    rig.send("long", "until", vec!["go".into()]).await;
    for number in 0..50 {
        rig.send(&format!("behind-{number}"), "until", Vec::new()).await;
    }
    rig.wait("all but one to end", || (rig.counters.succeeded.value() == 100).then_some(())).await;
    rig.release("go");
    rig.stored("long", "SUCCESS").await;
    rig.end(Shutdown::Warm).await;
}

#[tokio::test]
async fn no_short_task_waits_behind_one_that_blocks_signals() {
    let rig = Rig::start_with(2, many).await;
    for number in 0..50 {
        rig.send(&format!("quick-{number}"), "poison", vec!["no".into()]).await;
    }
    rig.wait("them to be known", || (rig.counters.succeeded.value() == 50).then_some(())).await;
    rig.send("long", "poison", vec!["hangs".into()]).await;
    for number in 0..50 {
        rig.send(&format!("behind-{number}"), "poison", vec!["no".into()]).await;
    }
    rig.wait("all but one to end", || (rig.counters.succeeded.value() == 100).then_some(())).await;
    rig.end(Shutdown::Cold).await;
}

#[tokio::test]
async fn tasks_before_one_that_blocks_signals_or_crashes_are_reported() {
    for last in ["hangs", "dies"] {
        let rig = Rig::start_with(1, many).await;
        for number in 0..50 {
            rig.send(&format!("quick-{number}"), "unstored", vec!["no".into()]).await;
        }
        rig.wait("them to be known", || (rig.counters.succeeded.value() == 50).then_some(())).await;
        // These are known to be short, so they reach the child in one packet.
        for (id, how) in [("first", "no"), ("second", "no"), ("last", last)] {
            rig.send(id, "unstored", vec![how.into()]).await;
        }
        rig.wait("all but one to end", || (rig.counters.succeeded.value() == 52).then_some(())).await;
        rig.end(Shutdown::Cold).await;
    }
}

#[tokio::test]
async fn tasks_that_no_child_has_started_go_back_to_their_queue() {
    let rig = Rig::start_with(1, many).await;
    for number in 0..50 {
        rig.send(&format!("quick-{number}"), "until", Vec::new()).await;
    }
    rig.wait("them to be known", || (rig.counters.succeeded.value() == 50).then_some(())).await;
    rig.send("long", "until", vec!["go".into()]).await;
    for number in 0..10 {
        rig.send(&format!("behind-{number}"), "until", Vec::new()).await;
    }
    rig.note("go-waits").await;
    rig.wait("all to be here", || (rig.executor.load() == 11).then_some(())).await;
    let connection = rig.connection.clone();
    rig.end(Shutdown::Cold).await;
    assert_eq!(connection.queue_len("celery").await.unwrap(), 10);
}

#[tokio::test]
async fn cancelled_late_acknowledged_tasks_come_again() {
    let rig = Rig::start(2).await;
    rig.send("early", "until", vec!["go".into()]).await;
    rig.send("late", "carefully_busy", vec![60.into()]).await;
    let pid = rig.busy().await;
    rig.note("go-waits").await;
    std::fs::remove_file(rig.dir.path().join("busy")).unwrap();
    rig.executor.cancel_late();
    rig.stored("late", "RETRY").await;
    assert_ne!(rig.busy().await, pid);
    tokio::task::spawn_blocking(move || gone(pid)).await.unwrap();
    rig.release("go");
    rig.stored("early", "SUCCESS").await;
    rig.end(Shutdown::Cold).await;
}
