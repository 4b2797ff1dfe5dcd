//! A call is dropped only if another does its work, and two runs of a key never overlap.

use celeriac_limits::HoldState::{Acknowledged, Ended, Retried, Skipped, Succeeded};
use celeriac_limits::{Exchange, Keys, LEASE, Offer, Query, RETRY_GAP, Verdict};

use crate::support::{Worker, also_in_memory, duplicate, lanes, offer, on_each, unique};

/// The result store has no result of the holder.
fn following(holder: &str, id: &str) -> Offer {
    Offer { follows: Some(holder.to_owned()), ..unique(id) }
}

fn doubtful(id: &str) -> Verdict {
    Verdict::Doubtful(id.to_owned())
}

fn holding_retry(id: &str) -> Exchange {
    Exchange { retries: vec![(id.to_owned(), 3_600.0)], ..Exchange::default() }
}

#[tokio::test]
async fn a_unique_key_lasts_until_the_end_or_the_start() {
    also_in_memory(async |store| {
        let mut worker = Worker::new(&store, 0, 0);
        let early = |id| Offer { keys: Keys { until_started: true, ..unique(id).keys }, ..offer(id) };
        let verdicts = worker.offer([unique("a1"), unique("a2"), early("b1"), early("b2")]).await;
        assert_eq!(verdicts, [Verdict::Stored, duplicate("a1"), Verdict::Stored, duplicate("b1")]);
        assert_eq!(worker.take(9).await, "a1 b1");
        assert_eq!(
            worker.offer([following("a1", "a3"), early("b3")]).await,
            [duplicate("a1"), Verdict::Stored]
        );
        worker.report("a1", Ended).await;
        worker.report("b1", Ended).await;
        assert_eq!(worker.offer([unique("a4"), early("b4")]).await, [Verdict::Stored, duplicate("b3")]);
    })
    .await;
}

#[tokio::test]
async fn a_task_that_will_not_run_holds_no_key() {
    on_each(async |store| {
        let mut worker = Worker::new(&store, 0, 0);
        let (expired, revoking) = (Some(-1.0), Some("a2".to_owned()));
        let offers = [
            Offer { expires_in: expired, ..unique("a1") },
            unique("a2"),
            Offer { overrides: revoking, ..unique("a3") },
        ];
        assert_eq!(worker.offer(offers).await, [const { Verdict::Stored }; 3]);
        assert_eq!([worker.run_next().await, worker.take(1).await], ["a1", "a2"]);
        worker.report("a2", Skipped).await;
        assert_eq!(worker.offer([unique("a4")]).await, [duplicate("a3")]);
    })
    .await;
}

#[tokio::test]
async fn a_retry_keeps_the_key_unless_it_is_discarded() {
    also_in_memory(async |store| {
        let mut worker = Worker::new(&store, 0, 0);
        worker.offer([unique("a1")]).await;
        worker.take(1).await;
        worker.report("a1", Retried).await;
        worker.ask(holding_retry("a1")).await;
        let retry = Offer { task_id: "a1".to_owned(), ..unique("a1r") };
        assert_eq!(worker.offer([unique("a2"), retry]).await, [duplicate("a1"), Verdict::Stored]);
        assert_eq!(worker.take(9).await, "a1r");
        // The next retry has expired before the end of this run is reported.
        worker.ask(Exchange { retries: vec![("a1".to_owned(), 0.0)], ..Exchange::default() }).await;
        worker.report("a1r", Retried).await;
        assert_eq!(worker.offer([unique("a3")]).await, [Verdict::Stored]);
    })
    .await;
}

#[tokio::test]
async fn a_retry_with_other_arguments_leaves_no_key_behind() {
    also_in_memory(async |store| {
        let mut worker = Worker::new(&store, 0, 0);
        worker.offer([unique("a1")]).await;
        worker.take(1).await;
        worker.offer([Offer { task_id: "a1".to_owned(), ..unique("b1") }]).await;
        worker.report("a1", Retried).await;
        worker.take(1).await;
        worker.report("b1", Ended).await;
        assert_eq!(worker.offer([unique("a2")]).await, [Verdict::Stored]);
    })
    .await;
}

#[tokio::test]
async fn a_running_task_drops_a_call_only_if_its_worker_has_been_heard_since() {
    on_each(async |store| {
        let [mut holder, mut other] = [(); 2].map(|()| Worker::new(&store, 0, 0));
        holder.offer([unique("a1"), unique("b1")]).await;
        holder.take(2).await;
        assert_eq!(
            other.offer([unique("a2"), unique("b2")]).await,
            ["a1", "b1"].map(|id| Verdict::Running(id.to_owned()))
        );
        assert_eq!(other.offer([following("a1", "a2")]).await, [doubtful("a1")]);
        holder.report("a1", Acknowledged).await;
        assert_eq!(other.offer([Offer { age: LEASE, ..following("a1", "a2") }]).await, [duplicate("a1")]);
        holder.report("a1", Succeeded).await;
        holder.report("b1", Ended).await;
        let later = [following("a1", "a3"), following("b1", "b2"), unique("a4")];
        assert_eq!(other.offer(later).await, [duplicate("a1"), Verdict::Stored, Verdict::Stored]);
    })
    .await;
}

#[tokio::test]
async fn a_retry_that_no_worker_has_delays_a_call_and_does_not_drop_it() {
    on_each(async |store| {
        let mut worker = Worker::new(&store, 0, 0);
        worker.offer([unique("a1"), unique("b1")]).await;
        worker.take(2).await;
        worker.report("a1", Retried).await;
        worker.report("b1", Retried).await;
        worker.ask(holding_retry("b1")).await;
        worker.term += 1;
        let aged = |id, age| Offer { age, ..unique(id) };
        assert_eq!(worker.offer([aged("a2", LEASE), unique("b2")]).await, [doubtful("a1"), doubtful("b1")]);
        assert_eq!(
            worker.offer([aged("a2", RETRY_GAP), aged("b2", LEASE)]).await,
            [const { Verdict::Stored }; 2]
        );
    })
    .await;
}

#[tokio::test]
async fn a_call_that_takes_over_a_key_waits_for_its_run_and_blocks_no_other() {
    on_each(async |store| {
        let mut worker = Worker::new(&store, 0, 0);
        worker.offer([unique("a1")]).await;
        worker.take(1).await;
        worker.offer([Offer { parent: Some("a1".to_owned()), ..unique("a2") }, offer("a3")]).await;
        assert_eq!(worker.take(9).await, "a3");
        assert_eq!(worker.offer([unique("a4")]).await, [duplicate("a2")]);
        let listing = store.list(Query { task_id: Some("a2".to_owned()), ..Query::default() }).await.unwrap();
        assert_eq!((&*listing.found.unwrap().lane, &*listing.locks[0].task_id), ("unique:a", "a1"));
        worker.report("a1", Ended).await;
        assert_eq!(worker.take(9).await, "a2");
        assert_eq!(lanes(&store).await, [("a".to_owned(), 2, 0)]);
    })
    .await;
}

#[tokio::test]
async fn a_period_outlasts_a_success_until_it_ends_or_the_key_is_freed() {
    on_each(async |store| {
        let mut worker = Worker::new(&store, 0, 0);
        let lasting = |id, period| Offer { keys: Keys { period, ..unique(id).keys }, ..offer(id) };
        worker.offer([lasting("a1", 3_600.0), lasting("b1", 3_600.0), lasting("c1", 1e-6)]).await;
        worker.take(9).await;
        for (id, state) in [("a1", Succeeded), ("b1", Ended), ("c1", Succeeded)] {
            worker.report(id, state).await;
        }
        let locks = store.list(Query { locks: 9, ..Query::default() }).await.unwrap().locks;
        assert!(locks.len() == 1 && locks[0].task_id == "a1" && locks[0].period > Some(3_000.0), "{locks:?}");
        let verdicts = worker.offer(["a2", "b2", "c2"].map(|id| lasting(id, 3_600.0))).await;
        assert_eq!(verdicts, [duplicate("a1"), Verdict::Stored, Verdict::Stored]);
        worker.ask(Exchange { frees: vec!["unique:a".to_owned()], ..Exchange::default() }).await;
        assert_eq!(worker.offer([lasting("a3", 3_600.0)]).await, [Verdict::Stored]);
    })
    .await;
}

#[tokio::test]
async fn a_call_waits_to_see_whether_its_holder_runs_before_it_expires() {
    on_each(async |store| {
        let mut worker = Worker::new(&store, 0, 0);
        worker.offer([Offer { expires_in: Some(300.0), ..unique("a1") }]).await;
        let verdicts = worker
            .offer([unique("a2"), following("a1", "a2"), Offer { expires_in: Some(1.0), ..unique("a3") }])
            .await;
        assert_eq!(verdicts, [Verdict::Running("a1".to_owned()), doubtful("a1"), duplicate("a1")]);
        worker.run_next().await;
        assert_eq!(worker.offer([following("a1", "a2")]).await, [duplicate("a1")]);
    })
    .await;
}
