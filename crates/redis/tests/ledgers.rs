//! What Redis adds to the ledgers that the conformance suite tests.

use celeriac_broker::Error;
use celeriac_broker::ledger::{Change, Purpose};
use celeriac_testkit::Redis;
use tokio::sync::{Notify, mpsc};

use crate::support::*;

/// The standby's clock stands still, so only a notification can end its pause.
#[tokio::test]
async fn redis_wakes_a_standby_when_the_holder_leaves() {
    let server = Redis::start();
    let (holder, standby) = (connect(&server.url(0)).await, connect(&server.url(0)).await);
    let (ledger, _) = holder.hold("seat", Purpose::Election).await.unwrap();
    // A candidate has exited without giving up its place in line.
    server.cli(&["SET", &server.cli(&["KEYS", "*seat.holder"]).trim().replace("holder", "next"), "gone"]);
    let (waits, mut waiting) = mpsc::unbounded_channel();
    let (wins, won) = std::sync::mpsc::channel();
    tokio::time::pause();
    // A blocking task keeps a paused clock from advancing by itself.
    let watching = tokio::task::spawn_blocking(move || won.recv_timeout(DEADLINE));
    tokio::spawn(async move {
        let held = standby.hold_or_wait("seat", Purpose::Election, &|| _ = waits.send(())).await;
        wins.send(held.is_ok())
    });
    waiting.recv().await;
    ledger.release().await;
    assert_eq!(watching.await.unwrap(), Ok(true));
}

/// A scheduler that starts after the leader's death would count the runs since then as missed.
#[tokio::test]
async fn a_newcomer_waits_behind_a_standby_when_the_holder_dies() {
    let server = Redis::start();
    let connection = connect(&server.url(0)).await;
    let (_ledger, _) = connection.hold("seat", Purpose::Election).await.unwrap();
    let holder = server.cli(&["KEYS", "*seat.holder"]).trim().to_owned();
    server.cli(&["SET", &holder.replace("holder", "next"), "standby"]);
    server.cli(&["DEL", &holder]);
    let waits = Notify::new();
    let waiting = || waits.notify_one();
    tokio::select! {
        _ = connection.hold_or_wait("seat", Purpose::Election, &waiting) => panic!("the newcomer has won"),
        () = waits.notified() => {}
    }
}

#[tokio::test]
async fn one_that_takes_turns_keeps_its_place_for_less_than_a_second() {
    let server = Redis::start_with(&["--slowlog-log-slower-than", "0"]);
    let connection = connect(&server.url(0)).await;
    let (_ledger, _) = connection.hold("runs", Purpose::Storage).await.unwrap();
    let waits = Notify::new();
    let waiting = || waits.notify_one();
    tokio::select! {
        _ = connection.hold_or_wait("runs", Purpose::Storage, &waiting) => panic!("it has two holders"),
        () = waits.notified() => {}
    }
    // SET, the key, the token, PX, the milliseconds.
    let commands = server.cli(&["SLOWLOG", "GET", "100"]);
    let words: Vec<_> = commands.lines().collect();
    let set = words.windows(5).find(|words| words[0] == "SET" && words[1].ends_with("runs.next")).unwrap();
    assert!(set[4].parse::<u32>().unwrap() < 1000, "{set:?}");
}

#[tokio::test]
async fn a_holder_loses_a_ledger_of_which_redis_has_evicted_a_part() {
    let server = Redis::start();
    let connection = connect(&server.url(0)).await;
    let set = |key: &str| vec![Change::new(key, Some("1".to_owned()))];
    for (name, evicted) in [("a", "rows"), ("b", "keys"), ("c", "[rk]*s")] {
        let (ledger, _) = connection.hold(name, Purpose::Storage).await.unwrap();
        assert_eq!(ledger.commit(set("first")).await, [Ok(())]);
        for key in server.cli(&["KEYS", &format!("*ledger.{name}.{evicted}")]).lines() {
            server.cli(&["DEL", key]);
        }
        assert!(matches!(ledger.commit(set("second")).await[..], [Err(Error::Lost(_))]), "{evicted}");
        let (ledger, rows) = connection.hold(name, Purpose::Storage).await.unwrap();
        assert_eq!((rows.len(), ledger.commit(set("first")).await), (0, vec![Ok(())]), "{evicted}");
    }
}

#[tokio::test]
async fn the_winner_of_an_election_outlasts_an_eviction_of_its_rows() {
    let server = Redis::start();
    let connection = connect(&server.url(0)).await;
    let (ledger, _) = connection.hold("seat", Purpose::Election).await.unwrap();
    for _ in 0..2 {
        assert_eq!(ledger.commit(vec![Change::new("run", Some("1".to_owned()))]).await, [Ok(())]);
        server.cli(&["DEL", server.cli(&["KEYS", "*ledger.seat.rows"]).trim()]);
    }
}
