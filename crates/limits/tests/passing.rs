//! A task that can start passes those that cannot, and these keep their places.

use std::time::{Duration, Instant};

use celeriac_limits::HoldState::{Ended, Returned};
use celeriac_limits::{Exchange, Keys, LEASE, Offer, Store, Verdict};
use celeriac_testkit::Redis;

use crate::support::{HOUR, Worker, offer, on_each, source, unique};

fn rated(id: &str, rate: &str) -> Offer {
    Offer { keys: Keys { rate: format!("rate:{rate}"), ..offer(id).keys }, ..offer(id) }
}

fn other(id: &str) -> Offer {
    Offer { source: source("other"), ..offer(id) }
}

#[tokio::test]
async fn the_rates_of_any_number_of_customers_delay_no_other() {
    on_each(async |store| {
        let mut worker = Worker::new(&store, 1, HOUR);
        worker
            .offer((0..3_000).map(|number| rated(&format!("a{number}"), &(number / 100).to_string())))
            .await;
        for customer in 0..30 {
            assert_eq!(worker.run_next().await, format!("a{}", 100 * customer));
        }
        worker.offer([rated("anew", "new")]).await;
        assert_eq!(worker.take(9).await, "anew");
        worker.report("anew", Returned).await;
        assert_eq!([worker.run_next().await, worker.take(9).await], ["anew", ""]);
    })
    .await;
}

#[tokio::test]
async fn tasks_with_one_rate_keep_their_order() {
    on_each(async |store| {
        let mut worker = Worker::new(&store, 1, 30_000);
        worker.offer([offer("a1"), offer("a2"), other("a3"), offer("a4"), other("a5")]).await;
        for number in 1..=5 {
            assert_eq!(worker.run_next().await, format!("a{number}"));
        }
    })
    .await;
}

#[tokio::test]
async fn of_two_rates_on_one_key_each_holds_and_neither_blocks_the_other() {
    on_each(async |store| {
        let mut worker = Worker::new(&store, 0, 1_000);
        worker.wants[1].rule.interval = HOUR;
        worker.offer([offer("a1"), other("a2"), other("a3"), offer("a4"), offer("a5")]).await;
        for id in ["a1", "a2", "a4", "a5"] {
            assert_eq!(worker.run_next().await, id);
        }
        assert!(worker.ask(Exchange::default()).await.backlogs[0].due_in > Some(3_000.0));
    })
    .await;
}

#[tokio::test]
async fn tasks_without_a_worker_are_passed_until_one_comes() {
    on_each(async |store| {
        let ([mut bulk, mut worker], begun) = ([(); 2].map(|()| Worker::new(&store, 1, 0)), Instant::now());
        bulk.offer([Offer { source: source("other"), ..unique("a1") }, other("a2")]).await;
        worker.wants.truncate(1);
        worker.send("a3 a4 a5").await;
        assert_eq!(worker.run_next().await, "a3");
        assert!(begun.elapsed().as_secs_f64() >= LEASE);
        assert_eq!(worker.offer([unique("a6")]).await, [Verdict::Stored], "nobody would do its work");
        assert_eq!([worker.take(9).await, bulk.take(9).await], ["a4", ""]);
        worker.report("a4", Ended).await;
        assert_eq!(worker.take(9).await, "");
        for id in ["a1", "a2", "a5", "a6"] {
            assert_eq!(bulk.run_next().await, id);
        }
    })
    .await;
}

#[tokio::test]
async fn redis_keeps_nothing_of_a_lane_that_has_run_empty() {
    let redis = Redis::start();
    let mut worker = Worker::new(&Store::new(&redis.url(0)).unwrap(), 1, HOUR);
    worker.offer([rated("a1", "x"), rated("a2", "x"), rated("a3", "y"), rated("a4", "y")]).await;
    assert_eq!([worker.run_next().await, worker.run_next().await], ["a1", "a3"]);
    worker.wants[0].rule.interval = 0;
    assert_eq!([worker.run_next().await, worker.run_next().await], ["a2", "a4"]);
    worker.ask(Exchange { leaves: true, ..Exchange::default() }).await;
    let keys = redis.cli(&["KEYS", "*"]);
    let has_deadline = |key| !redis.cli(&["ZSCORE", "celeriac.limits.deadlines", key]).trim().is_empty();
    let mut lasting: Vec<_> = keys.lines().filter(|key| !has_deadline(key)).collect();
    lasting.sort();
    assert_eq!(lasting, ["celeriac.limits.clock", "celeriac.limits.deadlines", "celeriac.limits.stored"]);
}

mod long {
    use super::*;

    #[tokio::test]
    async fn a_task_whose_rate_other_keys_use_up_is_not_passed_for_ever() {
        on_each(async |store| {
            let (mut worker, begun) = (Worker::new(&store, 1, 500_000), Instant::now());
            worker.wants[1].rule.interval = 0;
            worker.offer((0..200).map(|number| offer(&format!("b{number}")))).await;
            worker.run_next().await;
            worker
                .offer(
                    [offer("arated")].into_iter().chain((0..200).map(|number| other(&format!("a{number}")))),
                )
                .await;
            // The key `a` is free only just after `b` has used the rate.
            let mut running = worker.take(1).await;
            while running != "arated" && worker.run_next().await != "arated" {
                assert!(begun.elapsed() < Duration::from_secs(60));
                if !running.is_empty() {
                    worker.report(&running, Ended).await;
                }
                running = worker.take(1).await;
            }
        })
        .await;
    }
}
