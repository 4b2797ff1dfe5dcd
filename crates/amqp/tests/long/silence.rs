//! A publisher tells a broker that does not read from one that is gone.

use std::time::Duration;

use celeriac_broker::{Address, ConnectionState, Error, Published, PublisherConnection};
use celeriac_protocol::Message;
use celeriac_testkit::{Proxy, rabbitmq};
use tokio::time::timeout;

use crate::{blocking, transport};

const DEADLINE: Duration = Duration::from_secs(120);
/// Several times the timeouts of this publisher.
const STALL: Duration = Duration::from_secs(12);
/// More than the buffers of the sockets hold.
const LARGE: usize = 15 << 20;

async fn publisher() -> (PublisherConnection, Proxy) {
    let proxy = blocking(|| Proxy::start(rabbitmq().port())).await;
    let url = format!(
        "amqp://127.0.0.1:{}//?connection_timeout=60000&tcp_user_timeout=4000&no_heartbeat=true",
        proxy.port()
    );
    let publisher = PublisherConnection::new(transport(&url));
    publisher.limit_silence(Duration::from_secs(3));
    (publisher, proxy)
}

async fn publish(publisher: &PublisherConnection, size: usize) -> Result<Published, Error> {
    publisher
        .publish(&Address::queue("nowhere"), Message { body: vec![0; size].into(), ..Message::default() })
        .await
}

/// Stands for the other users of the publisher.
async fn keep_using(publisher: &PublisherConnection) {
    loop {
        let _ = timeout(Duration::from_secs(1), publish(publisher, 1)).await;
    }
}

#[tokio::test]
async fn a_broker_that_does_not_read_keeps_its_connection() {
    let (publisher, proxy) = publisher().await;
    publish(&publisher, 1).await.unwrap();
    proxy.stall(true);
    let resuming = async {
        let _ = timeout(STALL, keep_using(&publisher)).await;
        proxy.stall(false);
    };
    assert_eq!(tokio::join!(publish(&publisher, LARGE), resuming).0, Ok(Published::Accepted));
}

#[tokio::test]
async fn one_that_dies_meanwhile_is_noticed() {
    let (publisher, proxy) = publisher().await;
    publish(&publisher, 1).await.unwrap();
    proxy.stall(true);
    let mut publishing = std::pin::pin!(publish(&publisher, LARGE));
    assert!(timeout(STALL / 2, &mut publishing).await.is_err());
    proxy.lose_power();
    assert!(matches!(timeout(DEADLINE, publishing).await, Ok(Err(Error::Lost(_)))));
}

#[tokio::test]
async fn a_silent_connection_ends_when_the_broker_answers_another() {
    let (publisher, proxy) = publisher().await;
    let first = publisher.connection().await.unwrap();
    proxy.connections()[0].hold(true);
    tokio::select! {
        closed = timeout(DEADLINE, first.closed()) => drop(closed.unwrap()),
        () = keep_using(&publisher) => {}
    }
    assert_eq!(publish(&publisher, 1).await, Ok(Published::Accepted));
    assert_eq!(proxy.connections().len(), 2);
}

#[tokio::test]
async fn an_attempt_to_connect_outlasts_its_callers() {
    let (publisher, proxy) = publisher().await;
    proxy.stall(true);
    let _ = timeout(Duration::from_secs(3), keep_using(&publisher)).await;
    proxy.stall(false);
    let opened = async {
        while publisher.state() != ConnectionState::Open {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    timeout(DEADLINE, opened).await.unwrap();
    assert_eq!(proxy.connections().len(), 1);
}
