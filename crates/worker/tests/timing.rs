//! ETAs, expiration and time limits.

use std::time::Duration;

use celeriac_broker::Address;
use celeriac_protocol::codec::Serializer;
use celeriac_protocol::{Body, State, TaskHeaders, TaskMessage, Value};
use celeriac_worker::{Call, Run, Shutdown, TaskOptions};
use chrono::{TimeDelta, Utc};

use crate::control::client::Client;
use crate::faults::Gate;
use crate::shim::Shim;
use crate::support::{Rig, echo, eventually, failure, ints, prepared, task};

#[tokio::test]
async fn a_task_that_waits_for_its_eta_blocks_no_others() {
    let now =
        task("now", TaskOptions::default(), |_, _| async { Ok(Value::Int(Utc::now().timestamp_micros())) });
    let mut rig = Rig::new().with(now).with(echo());
    rig.settings.concurrency = 1;
    rig.settings.prefetch_multiplier = 1;
    let worker = rig.start();
    for id in ["far1", "far2", "far3"] {
        let mut call = Call::new("now", Vec::new());
        call.options.eta = Some(Utc::now() + TimeDelta::days(1));
        rig.send(id, call).await;
    }
    // Three tasks wait with a window of one: this one still runs.
    rig.send("d", Call::new("echo", ints(&[1]))).await;
    assert_eq!(rig.result("d").await.state, State::Success);
    let mut due = Vec::new();
    for id in ["a", "b", "c"] {
        let mut call = Call::new("now", Vec::new());
        let eta = Utc::now() + chrono::Duration::milliseconds(300);
        call.options.eta = Some(eta);
        rig.send(id, call).await;
        due.push((id, eta));
    }
    for (id, eta) in due {
        let ran = rig.result(id).await.result.as_i64().unwrap();
        assert!(ran >= eta.timestamp_micros(), "{id} ran early");
    }
    worker.end(Shutdown::Warm).await.unwrap();
}

/// For brokers that exempt waiting tasks from the prefetch limit, and others.
#[tokio::test]
async fn above_the_limit_waiting_tasks_stay_with_the_broker() {
    for is_plain in [false, true] {
        let mut rig = crate::control::client::rig();
        (rig.settings.concurrency, rig.settings.prefetch_multiplier) = (1, 1);
        rig.settings.eta_task_limit = 3;
        let worker = match is_plain {
            false => rig.start(),
            true => rig.start_on(std::sync::Arc::new(Shim::sound(rig.transport.clone()))),
        };
        let mut client = Client::open(&rig).await;
        let send = async |id: String, wait| {
            let mut call = Call::new("echo", ints(&[1]));
            call.options.eta = Some(Utc::now() + wait);
            rig.send(&id, call).await;
        };
        for number in 0..10 {
            send(format!("far{number}"), TimeDelta::hours(1)).await;
        }
        rig.send("now", Call::new("echo", ints(&[1]))).await;
        assert_eq!(rig.result("now").await.state, State::Success);
        // The task that was due was one of the three in memory.
        let scheduled = client.ask("scheduled", &[]).await;
        assert!(matches!(scheduled.as_list().map(<[_]>::len), Some(2..=3)), "{scheduled:?}");
        for number in 0..10 {
            send(format!("soon{number}"), TimeDelta::milliseconds(300)).await;
        }
        for number in 0..10 {
            assert_eq!(rig.result(&format!("soon{number}")).await.state, State::Success);
        }
        let counters = worker.counters.clone();
        worker.end(Shutdown::Warm).await.unwrap();
        assert_eq!((counters.succeeded.value(), rig.len("celery").await), (11, 10));
    }
}

/// While many countdowns arrive, more is taken at once: what can run must not stay because of that.
#[tokio::test]
async fn tasks_that_come_behind_many_countdowns_are_left_to_other_workers() {
    let (gate, gated) = Gate::task(false);
    let mut rig = Rig::new().with(gated).with(echo());
    (rig.settings.concurrency, rig.settings.prefetch_multiplier) = (2, 4);
    let mut later = Call::new("echo", ints(&[1]));
    later.options.eta = Some(Utc::now() + TimeDelta::hours(1));
    for number in 0..100 {
        rig.send(&format!("later{number}"), later.clone()).await;
    }
    for number in 0..300 {
        rig.send(&format!("now{number}"), Call::new("gated", Vec::new())).await;
    }
    let worker = rig.start();
    gate.wait_for_runs(2).await;
    eventually("the rest is in the queue", || async { (rig.len("celery").await >= 290).then_some(()) }).await;
    gate.go.send_replace(true);
    worker.end(Shutdown::Warm).await.unwrap();
}

#[tokio::test]
async fn a_task_with_a_distant_eta_goes_back_when_the_worker_ends() {
    let rig = Rig::new().with(echo());
    let worker = rig.start();
    let mut call = Call::new("echo", ints(&[1]));
    call.options.countdown = Some(Duration::from_secs(60 * 60 * 24 * 365 * 200));
    rig.send("far", call).await;
    rig.send("near", Call::new("echo", ints(&[1]))).await;
    rig.result("near").await;
    worker.end(Shutdown::Warm).await.unwrap();
    assert_eq!(rig.len("celery").await, 1);
}

#[tokio::test]
async fn an_expired_task_is_revoked() {
    let rig = crate::control::client::rig();
    // Without the property `expiration`, by which the broker would drop it itself.
    let headers = TaskHeaders { expires: Some(Utc::now()), ..TaskHeaders::new("echo", "a") };
    let message = TaskMessage::new(headers, &Body::default(), Serializer::Json, None).unwrap();
    rig.publish(message.into_message()).await;
    let worker = rig.start();
    let meta = rig.result("a").await;
    assert_eq!(meta.state, State::Revoked);
    assert_eq!(meta.exception().unwrap().kind, "TaskRevokedError");
    assert_eq!(worker.counters.expired.value(), 1);
    let mut client = crate::control::client::Client::open(&rig).await;
    assert_eq!(client.ask_json("revoked", "{}").await, "[]", "its header says so by itself");
    worker.end(Shutdown::Warm).await.unwrap();
    assert_eq!((rig.len("celery").await, rig.len("dead").await), (0, 0));
}

#[tokio::test(start_paused = true)]
async fn the_hard_time_limit_stops_an_async_task() {
    let options = TaskOptions { time_limit: Some(Duration::from_secs(30)), ..TaskOptions::default() };
    let hang = task("hang", options, |_, _| std::future::pending());
    let rig = Rig::new().with(hang);
    let worker = rig.start();
    rig.send("a", Call::new("hang", Vec::new())).await;
    assert_eq!(failure(&rig.result("a").await), ("TimeLimitExceeded".to_owned(), "30".to_owned()));
    worker.end(Shutdown::Warm).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn the_soft_time_limit_notifies_a_task_or_stops_it() {
    let options = TaskOptions { soft_time_limit: Some(Duration::from_millis(500)), ..TaskOptions::default() };
    let deaf = task("deaf", options.clone(), |_, _| std::future::pending());
    let tidy = task("tidy", options, |task, _| async move {
        task.soft_time_limit().await;
        assert!(task.is_over_soft_time_limit());
        Ok(Value::from("tidied"))
    });
    let rig = Rig::new().with(deaf).with(tidy);
    let worker = rig.start();
    rig.send("a", Call::new("deaf", Vec::new())).await;
    rig.send("b", Call::new("tidy", Vec::new())).await;
    assert_eq!(failure(&rig.result("a").await), ("SoftTimeLimitExceeded".to_owned(), "0.5".to_owned()));
    assert_eq!(rig.result("b").await.result, Value::from("tidied"));
    worker.end(Shutdown::Warm).await.unwrap();
}

#[tokio::test]
async fn the_time_limit_of_a_message_overrides_the_one_of_the_task() {
    let hang = prepared("hang", |_, _| Ok(Run::Async(Box::pin(std::future::pending()))));
    let rig = Rig::new().with(hang);
    let worker = rig.start();
    let mut call = Call::new("hang", Vec::new());
    call.options.time_limit = Some(Duration::from_millis(20));
    rig.send("a", call).await;
    assert_eq!(failure(&rig.result("a").await).1, "0.02");
    worker.end(Shutdown::Warm).await.unwrap();
}

#[tokio::test]
async fn a_blocking_task_frees_its_slot_at_the_hard_time_limit() {
    let (go, gone) = std::sync::mpsc::channel::<()>();
    let gone = std::sync::Arc::new(std::sync::Mutex::new(gone));
    let block = prepared("block", move |_, _| {
        let gone = gone.clone();
        Ok(Run::Blocking(Box::new(move || {
            let _ = gone.lock().unwrap().recv();
            Ok(Value::Null)
        })))
    });
    let mut rig = Rig::new().with(block).with(echo());
    rig.settings.concurrency = 1;
    let worker = rig.start();
    let mut call = Call::new("block", Vec::new());
    call.options.time_limit = Some(Duration::from_millis(20));
    rig.send("a", call).await;
    assert_eq!(failure(&rig.result("a").await).0, "TimeLimitExceeded");
    rig.send("b", Call::new("echo", ints(&[1]))).await;
    assert_eq!(rig.result("b").await.state, State::Success);
    worker.end(Shutdown::Warm).await.unwrap();
    drop(go);
}

mod long {
    use super::*;

    /// RabbitMQ searches all waiting tasks of a channel for each acknowledgement.
    #[tokio::test]
    async fn tasks_behind_many_waiting_ones_get_another_session() {
        const WAITING: usize = 41_000;
        let rig = Rig::new().with(echo());
        drop(rig.transport.clone().counting_by_queue());
        let connection = rig.connection().await;
        let eta = Some(Utc::now() + TimeDelta::hours(1));
        for number in 0..WAITING {
            let headers = TaskHeaders { eta, ..TaskHeaders::new("echo", number.to_string()) };
            let message = TaskMessage::new(headers, &Body::default(), Serializer::Json, None).unwrap();
            connection.publish(&Address::queue("celery"), message.into_message()).await.unwrap();
        }
        let shim = std::sync::Arc::new(Shim::sound(rig.transport.clone()));
        let worker = rig.start_on(shim.clone());
        rig.send("now", Call::new("echo", ints(&[1]))).await;
        assert_eq!(rig.result("now").await.state, State::Success);
        // One session for remote control, one from the start, and two more.
        let sessions = shim.seen().iter().filter(|what| what.starts_with("session ")).count();
        assert_eq!((sessions, worker.counters.received.value()), (4, WAITING as u64 + 1));
        // By eight, as others are taken, they would take minutes: after 64 in a row, 250 may come at once.
        assert!(shim.seen().contains(&"Session(314)".to_owned()), "{:?}", shim.seen());
        worker.end(Shutdown::Warm).await.unwrap();
        assert_eq!(rig.len("celery").await, WAITING as u64);
    }
}
