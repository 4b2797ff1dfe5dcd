//! The limits hold in a Redis that evicts every key with a lifetime.

use celeriac_limits::HoldState::{Retried, Succeeded};
use celeriac_limits::{Exchange, Keys, Offer, Store};
use celeriac_testkit::Redis;

use crate::support::{HOUR, Worker, duplicate, offer, unique};

fn with_period(id: &str) -> Offer {
    Offer { keys: Keys { period: 3_600.0, ..unique(id).keys }, ..offer(id) }
}

/// Leaves a period of `a`, a retry of `b`, a run of `c`, and a last start of the rate.
async fn use_all_limits(store: &Store) -> Worker {
    let mut worker = Worker::new(store, 0, 0);
    worker.offer([with_period("a1"), unique("b1"), unique("c1")]).await;
    assert_eq!(worker.take(9).await, "a1 b1 c1");
    worker.report("a1", Succeeded).await;
    worker.report("b1", Retried).await;
    worker.ask(Exchange { retries: vec![("b1".to_owned(), 3_600.0)], ..Exchange::default() }).await;
    worker.wants[0].rule.interval = HOUR;
    worker.send("d1").await;
    assert_eq!(worker.run_next().await, "d1");
    worker
}

#[tokio::test]
async fn a_volatile_policy_allows_no_duplicate_and_no_early_start() {
    let redis = Redis::start();
    let store = Store::new(&redis.url(0)).unwrap();
    let mut worker = use_all_limits(&store).await;
    assert!(redis.cli(&["INFO", "keyspace"]).contains("expires=0"));
    redis.cli(&["CONFIG", "SET", "maxmemory-policy", "volatile-lru"]);
    redis.cli(&["CONFIG", "SET", "maxmemory", "1"]);
    assert_eq!(store.risks().await.unwrap(), []);
    redis.cli(&["CONFIG", "SET", "maxmemory", "0"]);
    assert_eq!(worker.offer([with_period("a2"), unique("b2")]).await, [duplicate("a1"), duplicate("b1")]);
    worker.send("d2").await;
    assert_eq!(worker.take(9).await, "");
    worker.wants[0].rule.interval = 0;
    worker.offer([Offer { parent: Some("c1".to_owned()), ..unique("c2") }]).await;
    assert_eq!(worker.take(9).await, "d2");
}

#[tokio::test]
async fn a_key_goes_at_its_deadline_unless_a_released_worker_has_renewed_it() {
    let redis = Redis::start();
    let mut worker = use_all_limits(&Store::new(&redis.url(0)).unwrap()).await;
    worker.report("c1", Succeeded).await;
    redis.cli(&["EXPIRE", "celeriac.limits.rate:sync", "3600"]);
    redis.cli(&["HINCRBYFLOAT", "celeriac.limits.clock", "time", &(31 * 86_400).to_string()]);
    worker.ask(Exchange { is_complete: true, leaves: true, ..Exchange::default() }).await;
    let keys = redis.cli(&["KEYS", "*"]).replace("celeriac.limits.", "");
    let mut keys: Vec<_> = keys.lines().collect();
    keys.sort_unstable();
    assert_eq!(keys, ["brokers", "clock", "rate:sync"]);
}

#[tokio::test]
async fn a_user_without_persist_gives_the_keys_lifetimes() {
    let redis = Redis::start();
    redis.cli(&["ACL", "SETUSER", "old", "on", ">word", "~*", "+@all", "-persist", "-ttl"]);
    let store = Store::new(&redis.url(0).replace("//", "//old:word@")).unwrap();
    use_all_limits(&store).await;
    assert_eq!(store.risks().await.unwrap(), []);
    redis.cli(&["CONFIG", "SET", "maxmemory-policy", "volatile-lru"]);
    redis.cli(&["CONFIG", "SET", "maxmemory", "1gb"]);
    let risks = store.risks().await.unwrap();
    assert!(matches!(&risks[..], [(_, advice)] if advice.contains("PERSIST")), "{risks:?}");
    assert!(redis.cli(&["TTL", "celeriac.limits.memo:unique:a"]).trim().parse::<i64>().unwrap() > 0);
}
