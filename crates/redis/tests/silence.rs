//! A Redis that does not answer ends the connection after `socket_timeout`; one that pauses does not.

use celeriac_broker::{Error, Event, Prefetch, Settlement};
use celeriac_testkit::{Redis, Signal};

use crate::support::*;

/// As when Redis forks.
#[tokio::test]
async fn a_pause_ends_nothing() {
    let server = Redis::start_with(&["--enable-debug-command", "yes"]);
    let connection = connect(&server.url(0)).await;
    declare(&connection, "q").await;
    send(&connection, "q", "held").await;
    let (session, mut inbox) = consume(&connection, Prefetch::Session(1), &["q"]).await;
    let delivery = next(&mut inbox).await;
    assert_eq!(server.cli(&["DEBUG", "SLEEP", "7"]).trim(), "OK");
    session.settle(&[Settlement::Ack(delivery.tag)]).await.unwrap();
    assert_eq!(ask(&server, "0", &["EXISTS", "unacked", "q"]), "0");
}

mod long {
    use super::*;

    #[tokio::test]
    async fn a_frozen_server_ends_its_connections() {
        let server = Redis::start();
        let url = server.url(0) + "?socket_timeout=3";
        let (busy, closing) = (connect(&url).await, connect(&url).await);
        declare(&busy, "q").await;
        send(&busy, "q", "held").await;
        let (session, mut inbox) = consume(&busy, Prefetch::Session(1), &["q"]).await;
        let ack = [Settlement::Ack(next(&mut inbox).await.tag)];
        let _consuming = consume(&closing, Prefetch::Session(1), &["q"]).await;
        server.signal(Signal::STOP);
        let waits = async {
            tokio::join!(session.settle(&ack), try_send(&busy, "q", 1), inbox.recv(), closing.close())
        };
        let outcomes = tokio::time::timeout(DEADLINE, waits).await.expect("all waits end");
        assert!(
            matches!(outcomes, (Err(Error::Lost(_)), Err(Error::Lost(_)), Some(Event::Lost(_)), ())),
            "{outcomes:?}"
        );
        assert!(matches!(busy.closed().await, Error::Lost(_)));
    }
}
