//! More countdowns than a worker gets in advance.

use celeriac_broker::{Prefetch, Settlement};
use celeriac_testkit::TempDir;

use crate::countdowns::{DAY, consume_passing, copy_last, receive, send_for};
use crate::support::*;

#[tokio::test]
async fn the_last_countdowns_stay_in_the_queue_and_block_nothing() {
    let folder = TempDir::new();
    let file = folder.path().join("jobs.db");
    let connection = connect(&file).await;
    declare(&connection, "q").await;
    send_for(&connection, "late", Some(2 * DAY), 0).await;
    copy_last(&file, 69_999);
    let (session, mut inbox) = consume_passing(&connection, 250).await;
    for _ in 0..65_535 {
        receive(&session, &mut inbox).await;
    }
    let mut last = 0;
    for (body, wait) in [("now", None), ("early", Some(DAY))] {
        send_for(&connection, body, wait, 0).await;
        loop {
            let delivery = receive(&session, &mut inbox).await;
            last = delivery.tag;
            if delivery.message.body == body {
                break;
            }
        }
    }
    // The last fetch may have exceeded the bound.
    let left = connection.queue_len("q").await.unwrap();
    assert!((4_200..=4_465).contains(&left), "{left}");
    session.settle(&[Settlement::AckThrough(last)]).await.unwrap();
    let change = [("q".into(), 1 - isize::try_from(last).unwrap())];
    session.exempt_from_prefetch(&change).await.unwrap();
    for _ in 0..left {
        receive(&session, &mut inbox).await;
    }
    assert_eq!(connection.queue_len("q").await, Ok(0));
}

#[tokio::test]
async fn a_session_that_passes_nothing_gets_all_of_them_in_their_order() {
    let folder = TempDir::new();
    let file = folder.path().join("jobs.db");
    let connection = connect(&file).await;
    declare(&connection, "q").await;
    send_for(&connection, "late", Some(DAY), 0).await;
    copy_last(&file, 69_999);
    let mark_all = "UPDATE kombu_message SET celeriac_due = (SELECT max(celeriac_due) FROM kombu_message)";
    rusqlite::Connection::open(&file).unwrap().execute(mark_all, []).unwrap();
    send_for(&connection, "now", None, 0).await;
    let (session, mut inbox) = consume(&connection, Prefetch::Session(250), "q").await;
    for _ in 0..70_000 {
        assert_eq!(receive(&session, &mut inbox).await.message.body, "late");
    }
    assert_eq!(receive(&session, &mut inbox).await.message.body, "now");
}
