//! A session with many queues, most of which are empty.

use celeriac_broker::{Prefetch, Settlement, Subscription};
use celeriac_testkit::TempDir;

use crate::support::*;

#[tokio::test]
async fn busy_queues_take_turns_among_empty_and_foreign_ones() {
    let folder = TempDir::new();
    let connection = connect(&folder.path().join("queue.sqlite")).await;
    let (session, mut inbox) = connection.open_session(Prefetch::Session(1)).await.unwrap();
    session.polling().unwrap().stand_back(true);
    for number in 0..100 {
        let queue = format!("q{number}");
        declare(&connection, &queue).await;
        if number % 2 == 0 {
            session.subscribe(&Subscription::new(&queue)).await.unwrap();
        }
    }
    for queue in ["q0", "q1", "q2", "q51", "q98", "q99"].repeat(3) {
        send(&connection, queue, "body").await;
    }
    session.polling().unwrap().stand_back(false);
    for queue in ["q0", "q2", "q98"].repeat(3) {
        let delivery = next(&mut inbox).await;
        assert_eq!(&*delivery.queue, queue);
        session.settle(&[Settlement::Ack(delivery.tag)]).await.unwrap();
    }
}
