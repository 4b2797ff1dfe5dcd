//! Who may start when.

use std::time::{Duration, Instant};

use celeriac_limits::HoldState::{Acknowledged, Ended, Requeued, Returned, Skipped};
use celeriac_limits::{Exchange, Keys, Offer, Query};

use crate::support::{HOUR, Worker, all, also_in_memory, lanes, offer, on_each, source, unique};

fn rated(id: &str) -> Offer {
    let offer = offer(id);
    Offer { keys: Keys { rate: "rate:api".to_owned(), ..offer.keys.clone() }, ..offer }
}

#[tokio::test]
async fn keys_keep_their_order_and_their_limit_and_take_turns() {
    on_each(async |store| {
        let [mut one, mut two] = [(); 2].map(|()| Worker::new(&store, 2, 0));
        one.send("a1 a2 a3 a4 b1 b2").await;
        assert_eq!([one.take(3).await, two.take(9).await], ["a1 b1 a2", "b2"]);
        one.report("a1", Acknowledged).await;
        assert_eq!(two.take(9).await, "", "an early acknowledgement frees no permit");
        one.report("a1", Ended).await;
        one.report("a2", Returned).await;
        assert_eq!(two.take(9).await, "a2 a3");
        two.report("a3", Requeued).await;
        assert_eq!(one.take(9).await, "a3!");

        let listing = store.list(Query { lanes: 1, entries: 5, ..Query::default() }).await.unwrap();
        let lane = &listing.lanes[0];
        assert_eq!((listing.lane_count, listing.waiting_in("celery"), &*lane.next[0].task_id), (2, 1, "a4"));
        assert!(lane.holders.len() == 2 && lane.holders[0].worker.as_deref() == Some("worker@h"));
    })
    .await;
}

#[tokio::test]
async fn tasks_share_a_key_and_a_priority_comes_first() {
    also_in_memory(async |store| {
        let mut worker = Worker::new(&store, 1, 0);
        let other = Offer { source: source("other"), rank: 5, ..offer("a2") };
        worker.offer([Offer { rank: 5, ..offer("a1") }, other, Offer { rank: 1, ..offer("a3") }]).await;
        for id in ["a3", "a1", "a2"] {
            assert_eq!(worker.take(9).await, id);
            worker.report(id, Ended).await;
        }
        assert_eq!(lanes(&store).await, []);
    })
    .await;
}

#[tokio::test]
async fn a_rate_is_charged_once_for_each_start_of_any_lane() {
    also_in_memory(async |store| {
        let mut worker = Worker::new(&store, 0, HOUR);
        worker.offer(["a1", "a2", "b1"].map(rated)).await;
        assert_eq!(worker.take(9).await, "a1");
        worker.report("a1", Skipped).await;
        assert_eq!(worker.take(9).await, "b1", "a revoked task uses up nothing");
        let reply = worker.report("b1", Ended).await;
        assert!(
            reply.backlogs[0].due_in.is_some_and(|wait| (3_000.0..=3_600.0).contains(&wait)),
            "{reply:?}"
        );
        assert_eq!(worker.take(9).await, "");
    })
    .await;
}

#[tokio::test]
async fn tasks_that_share_a_rate_take_turns_and_never_exceed_it() {
    also_in_memory(async |store| {
        let (mut worker, begun) = (Worker::new(&store, 0, 100_000), Instant::now());
        let other = |id| Offer { source: source("other"), ..rated(id) };
        worker.offer([rated("a1"), rated("a2"), other("b1"), other("b2")]).await;
        while worker.held.len() < 4 {
            assert!(begun.elapsed() < Duration::from_secs(60));
            worker.take(9).await;
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        assert!(begun.elapsed() >= Duration::from_millis(300));
        assert_eq!(
            worker.held.iter().map(|one| &*one.hold.entry).collect::<Vec<_>>(),
            ["a1", "b1", "a2", "b2"]
        );
    })
    .await;
}

#[tokio::test]
async fn new_limits_reach_waiting_tasks_when_the_old_worker_has_left() {
    on_each(async |store| {
        let (mut old, mut new) = (Worker::new(&store, 1, HOUR), Worker::new(&store, 3, 0));
        old.offer(["a1", "a2", "a3", "a4"].map(rated)).await;
        assert_eq!(new.take(9).await, "a1");
        old.client.exchange(Exchange { leaves: true, ..Exchange::default() }).await.unwrap();
        assert_eq!(new.take(9).await, "a2 a3");
    })
    .await;
}

#[tokio::test]
async fn waiting_tasks_get_a_rate_that_is_new() {
    also_in_memory(async |store| {
        let mut worker = Worker::new(&store, 0, 0);
        worker.send("a1 a2 b1").await;
        worker.wants[0].rule.interval = HOUR;
        assert_eq!(worker.take(9).await, "a1");
    })
    .await;
}

mod long {
    use super::*;

    #[tokio::test]
    async fn all_stores_answer_random_requests_alike_and_end_empty() {
        let (stores, _dir) = all();
        let mut transcripts = Vec::new();
        for store in &stores {
            let (mut seed, mut transcript) = (50_u64, Vec::new());
            let mut random = |below: usize| {
                seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
                (seed >> 33) as usize % below
            };
            let mut worker = Worker::new(store, 2, 0);
            for step in 0..1_500 {
                let id = format!("{}{step}", ["a", "b", "c", "d"][random(4)]);
                if step < 600 && random(2) == 0 {
                    let offer = if random(4) == 0 { unique(&id) } else { offer(&id) };
                    let offer = Offer {
                        rank: random(2) as u8,
                        source: source(["sync", "other"][random(2)]),
                        ..offer
                    };
                    transcript.push(format!("{:?}", worker.offer([offer]).await));
                }
                transcript.push(worker.take(random(3)).await);
                if !worker.held.is_empty() && random(3) > 0 {
                    let mut hold = worker.held.remove(random(worker.held.len())).hold;
                    hold.state = [Ended, Ended, Skipped, Returned, Requeued][random(5)];
                    worker.ask(Exchange { holds: vec![hold], ..Exchange::default() }).await;
                }
                let lanes = lanes(store).await;
                assert!(lanes.iter().all(|(_, running, _)| *running <= 2), "{lanes:?}");
                transcript.push(format!("{lanes:?}"));
            }
            assert!(
                lanes(store).await.is_empty()
                    && store.list(Query::default()).await.unwrap().backlogs.is_empty()
            );
            transcripts.push(transcript);
        }
        for transcript in &transcripts[1..] {
            assert_eq!(transcripts[0].iter().zip(transcript).find(|(one, other)| one != other), None);
        }
    }
}
