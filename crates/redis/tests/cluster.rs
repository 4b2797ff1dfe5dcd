//! What a cluster does unlike one server. `long/replicated.rs` has its failovers under load.

use std::sync::Arc;
use std::time::Duration;

use celeriac_broker::{Error, Prefetch, Transport};
use celeriac_testkit::{RedisCluster, Signal};
use tokio::task::spawn_blocking;

use crate::support::*;

#[tokio::test]
async fn the_url_of_one_server_gets_the_remedy_unless_that_has_all_keys() {
    let cluster = celeriac_testkit::redis_cluster();
    let tagged = "?global_keyprefix={celeriac}";
    let (owner, other) = (cluster.owner(), cluster.other());
    for url in [owner.url(0), owner.url(1) + tagged, other.url(0) + tagged] {
        let error = transport(&url).connect().await.err().unwrap();
        assert!(!error.is_recoverable() && error.to_string().contains("rediscluster://"), "{url}: {error}");
    }
    connect(&(owner.url(0) + tagged)).await;
}

#[tokio::test]
async fn a_send_waits_for_a_slot_that_moves_and_a_silent_master_is_left() {
    let cluster = Arc::new(RedisCluster::start());
    let broker = transport(&format!("rediscluster://127.0.0.1:{}", cluster.other().port()));
    let connection = broker.connect().await.unwrap();
    declare(&connection, "q").await;
    let (moving, owner) = (cluster.clone(), cluster.owner());
    let slot = owner.cli(&["CLUSTER", "KEYSLOT", "{celeriac}"]);
    let setting = |words: &[&str]| owner.cli(&[&["CLUSTER", "SETSLOT", slot.trim()], words].concat());
    setting(&["MIGRATING", cluster.other().cli(&["CLUSTER", "MYID"]).trim()]);
    let refused = async {
        while statistic(owner, "commandstats", "rejected_calls=") < 5 {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        setting(&["STABLE"]);
    };
    tokio::join!(send(&connection, "q", "first"), refused);

    // Afterwards the only node of the URL has the keys.
    spawn_blocking(move || moving.move_keys(Duration::ZERO)).await.unwrap();
    let connection = broker.connect().await.unwrap();
    cluster.fail_over(|master| master.signal(Signal::STOP));
    assert!(matches!(try_send(&connection, "q", "unanswered").await, Err(Error::Lost(_))));
    let (_session, mut inbox) = consume(&broker.connect().await.unwrap(), Prefetch::Session(1), &["q"]).await;
    assert_eq!(body(&next(&mut inbox).await), "first");
}
