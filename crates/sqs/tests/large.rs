//! Messages in S3.

use celeriac_broker::{Address, Error, Settlement};
use futures_util::future::join_all;

use crate::support::*;

#[tokio::test]
async fn an_object_stays_until_its_message_is_acknowledged() {
    moto().boto("s3.create_bucket(Bucket='own')");
    let space = Namespace::new("large_payload_bucket=own");
    let (connection, body) = (space.connect().await, "x".repeat(1_100_000));
    send(&connection, "q", &body).await;
    for settlement in [Settlement::Requeue, Settlement::Ack] {
        let (session, mut inbox) = consume(&connection, "q", 1).await;
        let delivery = next(&mut inbox).await;
        assert!(delivery.message.body == body);
        session.settle(&[settlement(delivery.tag)]).await.unwrap();
        session.close().await;
    }
    celeriac_testkit::eventually(DEADLINE, "an empty bucket", || {
        (moto().boto("print(s3.list_objects_v2(Bucket='own')['KeyCount'])") == "0").then_some(())
    });
}

#[tokio::test]
async fn only_pointers_to_objects_of_the_configured_bucket_are_followed() {
    let space = Namespace::new("large_payload_bucket=large");
    let connection = space.connect().await;
    send(&connection, "q", "plain").await;
    space.boto(
        "import json
s3.create_bucket(Bucket='foreign')
s3.put_object(Bucket='foreign', Key='k', Body='foreign!')
s3.put_object(Bucket='large', Key='a b/ü?', Body='stored!')
for bucket, key in ('foreign', 'k'), ('large', '../foreign/k'), ('large', 'gone'), ('large', 'a b/ü?'):
    pointer = ['software.amazon.payloadoffloading.PayloadS3Pointer', {'s3BucketName': bucket, 's3Key': key}]
    sqs.send_message(QueueUrl=url, MessageBody=json.dumps(pointer))",
    );
    let (session, mut inbox) = consume(&connection, "q", 1).await;
    for expected in ["plain", "../foreign/k", "gone", "stored!"] {
        let delivery = next(&mut inbox).await;
        assert!(String::from_utf8_lossy(&delivery.message.body).contains(expected), "{delivery:?}");
        session.settle(&[Settlement::Ack(delivery.tag)]).await.unwrap();
    }
}

#[tokio::test]
async fn without_a_bucket_messages_and_batches_keep_to_the_limit() {
    let connection = Namespace::new("").connect().await;
    let refused = connection.publish(&Address::queue("q.fifo"), message(&"x".repeat(600_000))).await;
    assert!(matches!(refused, Err(Error::TooLarge { limit: 1_048_576, .. })), "{refused:?}");
    let body = "x".repeat(300_000);
    join_all((0..4).map(|_| send(&connection, "q.fifo", &body))).await;
    assert_eq!(connection.queue_len("q.fifo").await, Ok(4));
}
