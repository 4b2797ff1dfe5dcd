//! What the stores do when something is lost, late or full.

use std::time::{Duration, Instant};

use celeriac_limits::HoldState::{Acknowledged, Ended, Removed, Requeued, Taken};
use celeriac_limits::{Exchange, LEASE, Offer, Query, Store, Verdict};
use celeriac_testkit::{Redis, Sentinels, TempDir, redis_cluster, unique_name};
use tokio::time::sleep;

use crate::support::{Worker, lanes, offer, on_each, unique};

#[tokio::test]
async fn a_message_that_comes_again_is_stored_once_also_after_its_end() {
    on_each(async |store| {
        let (mut worker, again) =
            (Worker::new(&store, 0, 0), || Offer { is_redelivered: true, ..offer("a1") });
        worker.offer([again(), again()]).await;
        assert_eq!(worker.take(9).await, "a1");
        worker.report("a1", Ended).await;
        worker.offer([again()]).await;
        assert_eq!(worker.take(9).await, "");
        let twin = offer("a1");
        worker.offer([twin.clone(), twin]).await;
        assert_eq!(
            worker.take(9).await,
            "a1",
            "a second call with the same content, whose offer is repeated"
        );
    })
    .await;
}

#[tokio::test]
async fn a_message_that_an_operator_has_returned_is_new() {
    on_each(async |store| {
        let mut worker = Worker::new(&store, 1, 0);
        worker.offer([offer("a0"), unique("a1")]).await;
        worker.held = worker
            .ask(Exchange { room: 1, seizes: vec!["a1".to_owned()], ..Exchange::default() })
            .await
            .taken;
        worker.report("a1", Removed).await;
        worker.offer([Offer { is_redelivered: true, ..unique("a1") }]).await;
        assert_eq!(lanes(&store).await, [("a".to_owned(), 1, 1)]);
    })
    .await;
}

#[tokio::test]
async fn the_tasks_of_a_lost_reply_return() {
    on_each(async |store| {
        let mut worker = Worker::new(&store, 2, 0);
        worker.send("a1 a2 a3").await;
        assert_eq!(worker.take(9).await, "a1 a2");
        worker
            .ask(Exchange { holds: vec![worker.hold("a1", Taken)], is_complete: true, ..Exchange::default() })
            .await;
        assert_eq!(worker.take(9).await, "a2");
    })
    .await;
}

#[tokio::test]
async fn a_silent_worker_loses_its_permits_and_gets_them_back_when_it_wakes() {
    on_each(async |store| {
        let ([mut frozen, mut other], begun) = ([(); 2].map(|()| Worker::new(&store, 1, 0)), Instant::now());
        frozen.offer([offer("a1"), offer("a2"), unique("b1")]).await;
        assert_eq!(frozen.take(9).await, "a1 b1");
        frozen.report("b1", Acknowledged).await;
        while other.take(9).await.is_empty() {
            assert!(begun.elapsed() < Duration::from_secs(120));
            sleep(Duration::from_millis(100)).await;
        }
        assert!(
            begun.elapsed().as_secs_f64() >= LEASE && other.held.len() == 1 && other.held[0].is_redelivered
        );
        assert_eq!(other.offer([unique("b2")]).await, [Verdict::Stored]);

        let holds = vec![frozen.hold("a1", Taken), frozen.hold("b1", Acknowledged)];
        let lost = frozen
            .ask(Exchange { holds: holds.clone(), is_complete: true, ..Exchange::default() })
            .await
            .lost;
        assert_eq!(lost, [holds[0].permit.clone()]);
        other.report("a1", Requeued).await;
        assert_eq!(other.take(9).await, "", "both still run on the worker that was frozen");
        frozen.report("a1", Ended).await;
        assert_eq!(other.take(9).await, "a2");
        assert_eq!(
            store.list(Query::default()).await.unwrap().lost_at,
            None,
            "the end of a lease is no loss"
        );
    })
    .await;
}

#[tokio::test]
async fn no_lease_ends_while_nobody_reaches_the_store() {
    on_each(async |store| {
        let [mut holder, mut other] = [(); 2].map(|()| Worker::new(&store, 1, 0));
        holder.send("a1 a2").await;
        holder.take(1).await;
        sleep(Duration::from_secs_f64(LEASE + 1.0)).await;
        assert_eq!(other.take(9).await, "");
    })
    .await;
}

#[tokio::test]
async fn a_full_redis_refuses_offers_and_still_gives_out_its_tasks() {
    let redis = Redis::start();
    let store = Store::new(&redis.url(0)).unwrap();
    let mut worker = Worker::new(&store, 1, 0);
    worker.send("a1 a2").await;
    assert_eq!(store.risks().await.unwrap(), []);
    redis.cli(&["CONFIG", "SET", "maxmemory", "1"]);
    assert_eq!(worker.offer([offer("b1")]).await, []);
    for id in ["a1", "a2"] {
        assert_eq!(worker.take(9).await, id);
        worker.report(id, Ended).await;
    }
    redis.cli(&["CONFIG", "SET", "maxmemory-policy", "allkeys-lru"]);
    redis.cli(&["CONFIG", "SET", "appendonly", "no"]);
    assert_eq!(store.risks().await.unwrap().len(), 2);
}

#[tokio::test]
async fn permits_outlast_a_redis_that_has_lost_its_data() {
    let redis = Redis::start();
    let store = Store::new(&redis.url(0)).unwrap();
    let mut worker = Worker::new(&store, 1, 0);
    worker.send("a1").await;
    worker.take(1).await;
    redis.cli(&["FLUSHALL"]);
    let reply = worker.report("a1", Taken).await;
    assert!(reply.lost.is_empty() && reply.lost_at.is_some());
    worker.send("a2").await;
    assert_eq!(worker.take(1).await, "");
    worker.report("a1", Ended).await;
    assert_eq!(worker.take(1).await, "a2");
}

#[tokio::test]
async fn a_store_that_goes_back_in_time_or_is_deleted_says_so() {
    let (redis, dir) = (Redis::start_with(&["--appendonly", "no"]), TempDir::new());
    let file = dir.path().join("limits.db").display().to_string();
    let roll_back = || {
        redis.kill();
        redis.restart();
    };
    let delete =
        || ["", "-wal", "-shm"].iter().for_each(|end| std::fs::remove_file(format!("{file}{end}")).unwrap());
    for (url, lose) in [(redis.url(0), &roll_back as &dyn Fn()), (format!("sqlite:///{file}"), &delete)] {
        let store = Store::new(&url).unwrap();
        let mut worker = Worker::new(&store, 1, 0);
        worker.send("a1").await;
        redis.cli(&["SAVE"]);
        assert_eq!(
            worker.ask(Exchange { offers: vec![offer("a2")], ..Exchange::default() }).await.lost_at,
            None
        );
        lose();
        let _ = worker.client.exchange(Exchange::default()).await; // it finds the connection closed
        assert!(worker.ask(Exchange::default()).await.lost_at.is_some(), "{url}");
        assert!(store.list(Query::default()).await.unwrap().lost_at.is_some());
    }
}

#[tokio::test]
async fn invalid_urls_are_refused_without_their_passwords() {
    for url in [
        "amqp://u:s3cret@h//",
        "redis://:s3cret@h/x",
        "sqlite:",
        "postgresql://u:s3cret@h/d?schema=a.b",
        "s3cret",
    ] {
        let error = Store::new(url).err().unwrap().to_string();
        assert!(!error.contains(":s3cret"), "{error}");
    }
    let missing = Store::new("sqlite:////no/such/folder/limits.db").unwrap();
    assert!(missing.list(Query::default()).await.unwrap_err().to_string().contains("does not exist"));
}

#[tokio::test]
async fn no_evicted_key_makes_redis_hang() {
    let redis = Redis::start();
    for evicted in ["groups", "lanes", "sources", "clock", "entry:a2", "lane:a", "holders:a", "leases"] {
        redis.cli(&["FLUSHALL"]);
        // The store is a day old.
        redis.cli(&["HSET", "celeriac.limits.clock", "version", "1", "time", "86400", "lease", "86400"]);
        let mut worker = Worker::new(&Store::new(&redis.url(0)).unwrap(), 2, 0);
        worker.send("a1 a2 b1 b2 b3 b4").await;
        worker.take(1).await;
        assert_eq!(redis.cli(&["DEL", &format!("celeriac.limits.{evicted}")]).trim(), "1");
        worker.take(9).await;
        worker.send("c1").await;
        assert!(worker.take(9).await.contains("c1"), "{evicted}");
    }
}

#[tokio::test]
async fn a_user_has_the_rights_of_the_guide_or_changes_nothing() {
    let redis = Redis::start();
    let rights =
        "ACL SETUSER few on >secret ~celeriac.limits.* +@read +@write +evalsha +script|load +select +time";
    redis.cli(&rights.split(' ').collect::<Vec<_>>());
    let store = Store::new(&redis.url(1).replace("//", "//few:secret@")).unwrap();
    let mut worker = Worker::new(&store, 1, 1);
    worker.offer([unique("a1")]).await;
    assert_eq!(worker.take(1).await, "a1");
    redis.cli(&["ACL", "SETUSER", "few", "-zremrangebyrank"]);
    let request = Exchange { is_complete: true, ..Exchange::default() };
    for error in [worker.client.exchange(request).await.err(), store.list(Query::default()).await.err()] {
        assert!(error.unwrap().to_string().contains("may not run ZREMRANGEBYRANK"));
    }
}

mod long {
    use celeriac_testkit::{Proxy, Signal, eventually};

    use super::*;

    #[tokio::test]
    async fn a_replica_that_info_hides_is_waited_for_and_warned_of() {
        let master = Redis::start_with(&["--repl-diskless-sync-delay", "0"]);
        let replica = Redis::start();
        replica.cli(&["REPLICAOF", "127.0.0.1", &master.port().to_string()]);
        master.cli(&["ACL", "SETUSER", "few", "on", ">word", "~*", "+@all", "-info"]);
        let proxy = Proxy::start(master.port());
        proxy.edit_answers(|answer| {
            Some(String::from_utf8_lossy(answer).replace(",state=", ",other=").into())
        });
        for url in
            [master.url(0).replace("//", "//few:word@"), format!("redis://127.0.0.1:{}/1", proxy.port())]
        {
            master.cli(&["SET", "url", &url]);
            eventually(Duration::from_secs(60), "the replica", || {
                replica.cli(&["GET", "url"]).contains(&url).then_some(())
            });
            let store = Store::new(&url).unwrap();
            assert!(store.risks().await.unwrap()[0].0.contains("INFO"));
            let mut worker = Worker::new(&store, 1, 0);
            worker.send("a1").await;
            replica.signal(Signal::STOP);
            let error = worker.client.exchange(Exchange::default()).await.unwrap_err();
            assert!(error.to_string().contains("a replica is missing"), "{error}");
            replica.signal(Signal::CONT);
        }
    }

    #[tokio::test]
    async fn connecting_goes_on_when_a_caller_gives_up() {
        let redis = Redis::start();
        let proxy = Proxy::start(redis.port());
        let url =
            format!("redis://127.0.0.1:{}/1?socket_connect_timeout=100&client_name=limits", proxy.port());
        let store = Store::new(&url).unwrap();
        proxy.stall(true);
        assert!(tokio::time::timeout(Duration::from_millis(10), store.risks()).await.is_err());
        proxy.stall(false);
        let is_connected = move || redis.cli(&["CLIENT", "LIST"]).contains("name=limits").then_some(());
        tokio::task::spawn_blocking(|| eventually(Duration::from_secs(60), "a login", is_connected))
            .await
            .unwrap();
    }

    #[tokio::test]
    async fn a_planned_failover_loses_no_offer_that_was_confirmed() {
        let sentinels = Sentinels::start();
        sentinels.set_down_after(Duration::from_secs(30));
        sentinels.settled();
        let store = Store::new(&sentinels.url(0, &format!("?master_name={}", Sentinels::MASTER))).unwrap();
        let (mut worker, mut count) = (Worker::new(&store, 1, 0), 1);
        worker.send("a0").await;
        let failover = tokio::task::spawn_blocking(move || {
            sentinels.switch();
            sentinels.settled();
            sentinels
        });
        while !failover.is_finished() {
            let offers = vec![offer(&format!("a{count}"))];
            let request =
                || Exchange { offers: offers.clone(), wants: worker.wants.clone(), ..Exchange::default() };
            while worker.client.exchange(request()).await.is_err() {
                sleep(Duration::from_millis(50)).await;
            }
            count += 1;
            sleep(Duration::from_millis(10)).await;
        }
        let listing = store.list(Query::default()).await.unwrap();
        assert_eq!((listing.waiting_in("celery"), listing.lost_at), (count, None));
    }

    #[tokio::test]
    async fn a_cluster_keeps_all_keys_on_one_node() {
        let url = redis_cluster().url(&format!("?global_keyprefix={{{}}}", unique_name()));
        let mut worker = Worker::new(&Store::new(&url).unwrap(), 1, 0);
        worker.offer([unique("a1"), offer("a2"), offer("b1")]).await;
        assert_eq!(worker.take(9).await, "a1 b1");
    }
}
