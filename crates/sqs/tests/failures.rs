//! What moto cannot show, on a server that a test scripts: errors, and the requests themselves.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, mpsc};

use celeriac_broker::{Address, Connection, Error, Settlement};
use futures_util::future::join_all;
use serde_json::{Value, json};

use crate::support::*;

type Response = Option<(u16, Value)>;

/// Connects to a server that gives the script each action with its input. `None` is a plain success.
pub async fn scripted(
    options: &str,
    mut script: impl FnMut(&str, &Value) -> Response + Send + 'static,
) -> Arc<dyn Connection> {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("sqs://test:test@{}?{LONG_TIMEOUT}&{options}", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        for mut socket in listener.incoming().flatten() {
            let Some((action, input)) = read_request(&socket) else { continue };
            let entries = input["Entries"].as_array().cloned().unwrap_or_default();
            let success = (200, json!({"QueueUrl": "q", "Successful": entries}));
            let (status, body) = script(&action, &input).unwrap_or(success);
            let _ = write!(socket, "HTTP/1.1 {status} X\r\nconnection: close\r\n\r\n{body}");
        }
    });
    transport(&url).connect().await.unwrap()
}

fn read_request(socket: &TcpStream) -> Option<(String, Value)> {
    let mut reader = BufReader::new(socket);
    let head: Vec<_> =
        (&mut reader).lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
    let header = |start| head.iter().find_map(|line| line.strip_prefix(start));
    let input = serde_json::from_reader(reader.take(header("content-length: ")?.parse().ok()?)).ok()?;
    Some((header("x-amz-target: AmazonSQS.")?.to_owned(), input))
}

pub fn error(status: u16, code: &str) -> Response {
    Some((status, json!({"__type": format!("com.amazonaws.sqs#{code}"), "message": "no"})))
}

#[tokio::test]
async fn errors_say_whether_another_try_can_help() {
    let mistimed = json!({"__type": "SignatureDoesNotMatch", "message": "Signature expired\nsecret"});
    for (response, expected) in [
        (Some((403, mistimed)), "lost: queue q: SignatureDoesNotMatch: Signature expired"),
        (error(400, "AccessDeniedException"), "was refused: queue q: AccessDeniedException: no"),
        (error(403, "RequestThrottled"), "lost: queue q: RequestThrottled: no"),
        (error(400, "InvalidMessageContents"), "was refused: queue q: InvalidMessageContents"),
        (Some((502, json!("<html>"))), "lost: queue q: HTTP status 502"),
        (Some((200, json!("<html>"))), "lost: queue q: invalid response"),
        (Some((200, json!({}))), "lacks an entry"),
        (
            Some((200, json!({"Failed": [{"Id": "0", "Code": "Bad", "SenderFault": true}]}))),
            "was refused: queue q: Bad",
        ),
    ] {
        let connection = scripted("client-config.retries.max_attempts=0", move |action, _| {
            response.clone().filter(|_| action == "SendMessageBatch")
        })
        .await;
        let error = connection.publish(&Address::queue("q"), message("")).await.unwrap_err();
        assert!(error.to_string().contains(expected) && !error.to_string().contains("secret"), "{error}");
        assert_eq!(error.is_recoverable(), error.to_string().contains("lost"), "{error}");
    }
}

#[tokio::test]
async fn a_silent_server_cannot_be_reached() {
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("sqs://test:test@{}?client-config.read_timeout=0.1", silent.local_addr().unwrap());
    assert!(matches!(transport(&url).connect().await.err(), Some(Error::Connect { .. })));
}

#[tokio::test]
async fn a_policy_without_get_queue_url_is_enough() {
    for refusal in [error(403, "AccessDenied"), error(400, "QueueDoesNotExist")] {
        let connection = scripted("", move |action, input| match action {
            "GetQueueUrl" => refusal.clone(),
            "ListQueues" => Some((200, json!({"QueueUrls": ["1/q2", "1/q", "1/deleted"]}))),
            "SendMessageBatch" if input["QueueUrl"] == "1/q" => None,
            _ if input["QueueUrl"] == "1/deleted" => error(400, "QueueDoesNotExist"),
            _ => error(403, "AccessDenied"),
        })
        .await;
        send(&connection, "q", "").await;
        let refused = connection.publish(&Address::queue("deleted"), message("")).await;
        assert!(matches!(refused, Err(Error::AccessRefused { .. })), "{refused:?}");
    }
}

#[tokio::test]
async fn a_throttled_request_is_repeated_as_often_as_configured() {
    for (options, expected) in [
        ("", 3),
        ("client-config.retries.max_attempts=1&client-config.retries.mode=legacy", 2),
        ("client-config.retries.total_max_attempts=4&client-config.retries.max_attempts=0", 4),
    ] {
        let (attempt, attempts) = mpsc::channel();
        let connection = scripted(options, move |_, input| {
            attempt.send(input.get("Entries")?.clone()).unwrap();
            error(403, "RequestThrottled")
        });
        connection.await.publish(&Address::queue("q"), message("")).await.unwrap_err();
        assert_eq!(attempts.try_iter().count(), expected, "{options}");
    }
}

#[tokio::test]
async fn messages_that_wait_together_share_requests() {
    let (size, sizes) = mpsc::channel();
    let connection = scripted("", move |_, input| {
        size.send(input["Entries"].as_array()?.len()).unwrap();
        None
    })
    .await;
    // Scheduling decides how many wait together, so rounds repeat until a batch is full.
    let rounds = async {
        loop {
            join_all((0..30).map(|_| send(&connection, "q.fifo", ""))).await;
            let sizes: Vec<_> = sizes.try_iter().collect();
            assert!(sizes.iter().sum::<usize>() == 30 && sizes.iter().all(|size| *size <= 10), "{sizes:?}");
            if sizes.contains(&10) {
                break;
            }
        }
    };
    tokio::time::timeout(DEADLINE, rounds).await.unwrap();
}

#[tokio::test]
async fn a_held_message_is_extended_and_deleted_although_requests_fail() {
    let (request, requests) = mpsc::channel();
    let mut waiting = Some(json!({"Messages": [{"MessageId": "m", "ReceiptHandle": "r", "Body": "?"}]}));
    let mut failures = 0..3;
    let connection = scripted("visibility_timeout=3", move |action, input| match action {
        "ReceiveMessage" if input["VisibilityTimeout"] == 3 => Some((200, waiting.take()?)),
        "DeleteMessageBatch" if failures.next().is_some() => error(500, "InternalError"),
        _ if input["Entries"][0]["ReceiptHandle"] != "r" => None,
        _ => {
            let _ = request.send(input["Entries"].get(0)?.clone());
            None
        }
    })
    .await;
    let (session, mut inbox) = consume(&connection, "q", 1).await;
    let tag = next(&mut inbox).await.tag;
    let extension = json!({"Id": "0", "ReceiptHandle": "r", "VisibilityTimeout": 3});
    for _ in 0..2 {
        assert_eq!(requests.recv_timeout(DEADLINE).unwrap(), extension);
    }
    session.settle(&[Settlement::Ack(tag)]).await.unwrap();
    while requests.recv_timeout(DEADLINE).unwrap() != json!({"Id": "0", "ReceiptHandle": "r"}) {}
}
