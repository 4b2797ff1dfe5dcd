//! What decides whether a connection opens: passwords that change, and replicas.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use celeriac_broker::{Error, Transport};
use celeriac_redis::{Credentials, RedisTransport};
use celeriac_testkit::{Redis, free_port};

use crate::support::*;

/// A transport whose provider returns what the mutex has, and fails when it is empty.
fn provided(server: &Redis, renews: bool) -> (RedisTransport, Arc<Mutex<&'static str>>) {
    let token = Arc::new(Mutex::new(""));
    let current = token.clone();
    let url = server.url(3).replace("redis://", "redis://unused:unused@");
    let transport = transport(&url).credential_provider(move || {
        let token = *current.lock().unwrap();
        async move {
            let (user, password) = token.split_once(':').ok_or("no token yet")?;
            let credentials = Credentials::new(Some(user.to_owned()), password.to_owned());
            Ok(if renews { credentials.renew_after(Duration::ZERO) } else { credentials })
        }
    });
    (transport, token)
}

fn set_user(server: &Redis, user: &str, password: &str) {
    server.cli(&["ACL", "SETUSER", user, "on", "resetpass", &format!(">{password}"), "~*", "&*", "+@all"]);
}

async fn temporary_failure(transport: &RedisTransport) -> String {
    match transport.connect().await.map(drop) {
        Err(Error::Connect { reason, .. }) => reason,
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn each_connection_asks_the_credential_provider() {
    let server = Redis::start();
    let (transport, token) = provided(&server, false);
    assert!(temporary_failure(&transport).await.contains("no token yet"));
    for (current, password) in [("worker:first", "first"), ("worker:second", "second")] {
        set_user(&server, "worker", password);
        assert!(temporary_failure(&transport).await.contains("provider"));
        *token.lock().unwrap() = current;
        let connection = transport.connect().await.unwrap();
        declare(&connection, "q").await;
        send(&connection, "q", password).await;
        assert!(server.cli(&["CLIENT", "LIST"]).contains("user=worker"));
        connection.close().await;
    }
    assert_eq!(ask(&server, "3", &["LLEN", "q"]), "2");
}

/// Deleting a user closes its connections, as a hosted Redis does when a token expires.
#[tokio::test(flavor = "multi_thread")]
async fn an_open_connection_logs_in_with_the_next_token() {
    let server = Redis::start();
    let (transport, token) = provided(&server, true);
    set_user(&server, "old", "word");
    *token.lock().unwrap() = "old:word";
    let connection = transport.connect().await.unwrap();
    declare(&connection, "q").await;
    // A refused renewal is repeated.
    *token.lock().unwrap() = "new:word";
    let wait_for = |command: &[&str], text: &str| {
        celeriac_testkit::eventually(DEADLINE, text, || server.cli(command).contains(text).then_some(()));
    };
    wait_for(&["ACL", "LOG"], "new");
    set_user(&server, "new", "word");
    wait_for(&["CLIENT", "LIST"], "user=new");
    server.cli(&["ACL", "DELUSER", "old"]);
    send(&connection, "q", 1).await;

    drop(connection);
    let is_closed = || (!server.cli(&["CLIENT", "LIST"]).contains("user=new")).then_some(());
    celeriac_testkit::eventually(DEADLINE, "the renewal does not keep the socket open", is_closed);
}

mod long {
    use super::*;

    #[tokio::test]
    async fn a_read_only_replica_can_be_refused() {
        let server = Redis::start();
        server.cli(&["ACL", "SETUSER", "few", "on", ">word", "+ping"]);
        let urls = [server.url(0), server.url(0).replace("redis://", "redis://few:word@")];
        let transports = urls.map(|url| transport(&url).refuse_replicas());
        server.cli(&["REPLICAOF", "127.0.0.1", &free_port().to_string()]);
        for transport in &transports {
            assert!(temporary_failure(transport).await.contains("replica"));
            assert!(!transport.is_reachable().await);
        }
        server.cli(&["CONFIG", "SET", "replica-read-only", "no"]);
        transports[0].connect().await.unwrap();
        server.cli(&["REPLICAOF", "NO", "ONE"]);
        for transport in &transports {
            assert!(transport.is_reachable().await);
            transport.connect().await.unwrap();
        }
    }
}
