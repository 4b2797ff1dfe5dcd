//! Names, attributes, FIFO queues, predefined queues and rejected messages.

use celeriac_broker::{Address, Error, Exchange, ExchangeKind, Settlement, Topology};

use crate::support::*;

#[tokio::test]
async fn kombu_finds_the_queues_and_reads_both_encodings() {
    let mut script = "import kombu\n".to_owned();
    for (queue, base64) in [("a.b@c:d-e", true), ("x.y.fifo", false)] {
        let space = Namespace::new(&format!("sqs_base64_encoding={base64}"));
        let mut message = message("body");
        message.headers.insert("text", "ü\u{1f980}\u{ffff}");
        space.connect().await.publish(&Address::queue(queue), message).await.unwrap();
        script += &format!(
            "channel = kombu.Connection('{}', transport_options={{'queue_name_prefix': '{}'}}).channel()\n\
             message = channel.basic_get('{queue}')\n\
             print(message.body, ascii(message.headers['text']))\n",
            moto().url(),
            space.prefix
        );
    }
    assert_eq!(moto().boto(&script), [r"b'body' '\xfc\U0001f980\uffff'"; 2].join("\n"));
}

#[tokio::test]
async fn new_queues_have_the_attributes_and_tags() {
    let space =
        Namespace::new("visibility_timeout=77.5&sqs-creation-attributes.DelaySeconds=3&queue_tags.a.b=c");
    send(&space.connect().await, "q", "").await;
    let shown = space.boto(
        "found = sqs.get_queue_attributes(QueueUrl=url, AttributeNames=['All'])['Attributes']\n\
         print(found['VisibilityTimeout'], found['DelaySeconds'], sqs.list_queue_tags(QueueUrl=url)['Tags'])",
    );
    assert_eq!(shown, "77 3 {'a.b': 'c'}");
}

#[tokio::test]
async fn a_fifo_queue_holds_back_a_group_until_its_message_is_settled() {
    let connection = Namespace::new("").connect().await;
    send(&connection, "q.fifo", "first").await;
    let (session, mut inbox) = consume(&connection, "q.fifo", 10).await;
    let first = next(&mut inbox).await;
    send(&connection, "q.fifo", "second").await;
    let mut other = message("other");
    other.headers.insert("MessageGroupId", "other");
    connection.publish(&Address::queue("q.fifo"), other).await.unwrap();
    assert_eq!(next(&mut inbox).await.message.body, "other");
    session.settle(&[Settlement::Ack(first.tag)]).await.unwrap();
    assert_eq!(next(&mut inbox).await.message.body, "second");
}

#[tokio::test]
async fn a_requeued_message_stays_the_first_of_its_group() {
    let connection = Namespace::new("").connect().await;
    for body in ["1", "2", "3"] {
        send(&connection, "q.fifo", body).await;
    }
    let (session, mut inbox) = consume(&connection, "q.fifo", 10).await;
    session.settle(&[Settlement::Requeue(next(&mut inbox).await.tag)]).await.unwrap();
    for body in ["1", "2", "3"] {
        let delivery = next(&mut inbox).await;
        assert_eq!(delivery.message.body, body);
        session.settle(&[Settlement::Ack(delivery.tag)]).await.unwrap();
    }
}

#[tokio::test]
async fn a_deleted_queue_is_created_again_by_the_next_message() {
    let connection = Namespace::new("").connect().await;
    send(&connection, "q", "1").await;
    connection.delete_queue("q").await.unwrap();
    send(&connection, "q", "2").await;
    assert_eq!(connection.queue_len("q").await, Ok(1));
}

#[tokio::test]
async fn predefined_queues_are_neither_created_nor_deleted() {
    let url =
        moto().boto("print(boto3.client('sqs', 'eu-west-1').create_queue(QueueName='far')['QueueUrl'])");
    let options = format!("predefined_queues.a-b.url={url}&predefined_queues.a-b.region=eu-west-1");
    let connection =
        transport(&format!("{}?{LONG_TIMEOUT}&{options}", moto().url())).connect().await.unwrap();
    send(&connection, "a.b", "").await;
    connection.delete_queue("a.b").await.unwrap();
    assert_eq!(connection.queue_len("a.b").await, Ok(1));
    let refused = connection.publish(&Address::queue("other"), message("")).await;
    assert_eq!(
        refused,
        Err(Error::NotFound("queue other: it must be defined in predefined_queues".to_owned()))
    );
}

#[tokio::test]
async fn a_rejected_message_follows_the_redrive_policy() {
    let space = Namespace::new("visibility_timeout=2");
    let connection = space.connect().await;
    send(&connection, "q", "bad").await;
    space.boto(
        "import json\n\
         dead = sqs.create_queue(QueueName=url.split('/')[-1] + '-dead')['QueueUrl']\n\
         arn = sqs.get_queue_attributes(QueueUrl=dead, AttributeNames=['QueueArn'])['Attributes']['QueueArn']\n\
         policy = json.dumps({'deadLetterTargetArn': arn, 'maxReceiveCount': 1})\n\
         sqs.set_queue_attributes(QueueUrl=url, Attributes={'RedrivePolicy': policy})",
    );
    let (session, mut inbox) = consume(&connection, "q", 1).await;
    session.settle(&[Settlement::Reject(next(&mut inbox).await.tag)]).await.unwrap();
    let (_session, mut dead) = consume(&connection, "q-dead", 1).await;
    assert_eq!(next(&mut dead).await.message.body, "bad");
}

#[tokio::test]
async fn a_task_without_a_binding_is_refused() {
    let connection = Namespace::new("").connect().await;
    let exchanges = vec![Exchange::new("tasks", ExchangeKind::Direct)];
    connection.declare(&Topology { exchanges, ..Topology::default() }).await.unwrap();
    let mut task = message("body");
    task.headers.insert("task", "add");
    let sent = connection.publish(&Address::exchange("tasks", "typo"), task).await;
    assert!(matches!(sent, Err(Error::NotFound(_))), "{sent:?}");
}
