//! Messages that the broker refuses or does not accept, and their effect on others.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use celeriac_broker::{Address, Connection, Error, Published, Queue, Topology};
use celeriac_protocol::Message;
use celeriac_testkit::{RabbitMq, eventually};
use tokio::time::timeout;

use crate::{blocking, log, transport};

const DEADLINE: Duration = Duration::from_secs(60);

async fn open(url: &str) -> Arc<dyn Connection> {
    let connection = transport(url).connect().await.unwrap();
    connection.declare(&Topology::task_queue(Queue::new("q"))).await.unwrap();
    connection
}

fn large(size: usize) -> Message {
    Message { body: Bytes::from(vec![b'x'; size]), ..Message::default() }
}

/// Publishes a message among 100 others, which all succeed. Returns its outcome, and how many messages
/// arrived twice.
async fn among_others(connection: &Arc<dyn Connection>, message: Message) -> (Result<Published, Error>, u64) {
    let publish = |message: Message| {
        let connection = connection.clone();
        tokio::spawn(async move { connection.publish(&Address::queue("q"), message).await })
    };
    let before: Vec<_> = (0..50).map(|_| publish(Message::default())).collect();
    let refused = publish(message);
    let after: Vec<_> = (0..50).map(|_| publish(Message::default())).collect();
    for other in before.into_iter().chain(after) {
        assert_eq!(timeout(DEADLINE, other).await.unwrap().unwrap(), Ok(Published::Accepted));
    }
    let outcome = timeout(DEADLINE, refused).await.unwrap().unwrap();
    let once = 100 + u64::from(outcome.is_ok());
    let published = connection.purge("q").await.unwrap();
    (outcome, published.checked_sub(once).expect("none is lost"))
}

#[tokio::test]
async fn a_message_that_is_refused_for_its_properties_fails_alone() {
    let vhost = blocking(|| celeriac_testkit::rabbitmq().vhost()).await;
    let connection = open(&vhost.url()).await;
    let mut message = Message::default();
    message.properties.expiration = Some("soon".to_owned());
    let (refused, twice) = among_others(&connection, message).await;
    assert!(twice <= 50, "{twice}");
    assert!(
        matches!(&refused, Err(Error::Precondition(reason)) if reason.contains("expiration")),
        "{refused:?}"
    );
    blocking(move || drop(vhost)).await;
}

mod long {
    use super::*;

    #[tokio::test]
    async fn a_message_above_the_broker_s_limit_fails_alone() {
        let server = blocking(|| RabbitMq::start_configured("max_message_size = 20000000\n")).await;
        let connection = open(&server.url()).await;
        let (refused, twice) = among_others(&connection, large(20_000_001)).await;
        assert_eq!((&refused, twice), (&Err(Error::TooLarge { size: 20_000_001, limit: 20_000_000 }), 0));
        assert!(!refused.unwrap_err().is_recoverable());
        assert_eq!(among_others(&connection, large(20_000_000)).await, (Ok(Published::Accepted), 0));
        connection.close().await;
        blocking(move || drop(server)).await;
    }

    #[tokio::test]
    async fn a_lower_limit_is_learned_without_losing_other_messages() {
        let server = blocking(|| RabbitMq::start_configured("max_message_size = 1000\n")).await;
        let connection = open(&server.url()).await;
        for size in [1001, 2000] {
            let (refused, twice) = among_others(&connection, large(size)).await;
            assert_eq!(refused, Err(Error::TooLarge { size, limit: 1000 }));
            // Messages that the broker had accepted before, but not confirmed yet.
            assert!(twice <= if size == 1001 { 50 } else { 0 }, "{twice} of {size}");
        }
        connection.close().await;
        blocking(move || drop(server)).await;
    }

    #[tokio::test]
    async fn an_alarm_is_logged_and_outlasts_every_deadline() {
        log::record();
        let server =
            blocking(|| RabbitMq::start_configured("vm_memory_high_watermark.absolute = 1MB\n")).await;
        let connection = open(&server.url()).await;
        let address = Address::queue("q");
        let publishing = async {
            for _ in 0..20 {
                connection.publish(&address, Message::default()).await.unwrap();
            }
        };
        let others = async {
            let warned = || log::has("WARN The broker blocks publishing").then_some(());
            blocking(move || eventually(DEADLINE, "the alarm is logged", warned)).await;
            let mut asking = std::pin::pin!(connection.queue_len("q"));
            let (withdrawn, asked) = tokio::join!(
                timeout(Duration::from_secs(1), connection.publish(&address, Message::default())),
                // Longer than the deadline of an answer.
                timeout(Duration::from_secs(32), &mut asking),
            );
            assert!(withdrawn.is_err() && asked.is_err(), "{withdrawn:?} {asked:?}");
            let server = blocking(move || {
                server.ctl(&["set_vm_memory_high_watermark", "0.6"]);
                server
            })
            .await;
            asking.await.unwrap();
            server
        };
        let ((), server) = timeout(4 * DEADLINE, async { tokio::join!(publishing, others) }).await.unwrap();
        assert_eq!(connection.queue_len("q").await, Ok(20));
        blocking(move || drop(server)).await;
    }
}
