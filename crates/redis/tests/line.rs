//! A session that waits in line beside blocked clients, and each moment at which it may end.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::sync::Arc;

use celeriac_broker::{Address, Connection, Prefetch, Settlement, Transport};
use celeriac_redis::doctor::Doctor;
use celeriac_testkit::{Process, Python, Redis, Signal, eventually};

use crate::support::*;

/// A server with the queue `q`, and a connection that only publishes.
async fn server() -> (Redis, Arc<dyn Connection>) {
    let server = Redis::start();
    // No hourly sweep changes the lists during a test.
    server.cli(&["SET", "celeriac.aired", "done"]);
    let sender = connect(&server.url(0)).await;
    declare(&sender, "q").await;
    (server, sender)
}

/// The URL of a user without notifications, whose sessions are always in line at all four lists.
fn untracked(server: &Redis, rules: &[&str]) -> String {
    let user = ["ACL", "SETUSER", "plain", "reset", "on", ">word", "~*", "&*", "+@all", "-client|tracking"];
    server.cli(&[&user, rules].concat());
    server.url(0).replace("//", "//plain:word@")
}

/// The ids of the clients that are blocked in a command.
fn blocked(server: &Redis, command: &str) -> Vec<String> {
    let (clients, command) = (server.cli(&["CLIENT", "LIST"]), format!(" cmd={command} "));
    let blocked = clients.lines().filter(|client| client.contains(" flags=b ") && client.contains(&command));
    blocked.map(|client| client.split([' ', '=']).nth(1).unwrap().to_owned()).collect()
}

fn until_in_line(server: &Redis, lists: usize) {
    eventually(DEADLINE, "the session is in line", || {
        (blocked(server, "brpoplpush").len() == lists).then_some(())
    });
}

/// Blocks on a list as Celery's worker does.
fn rival(server: &Redis, list: &str) -> BufReader<TcpStream> {
    let mut socket = TcpStream::connect(("127.0.0.1", server.port())).unwrap();
    socket.set_read_timeout(Some(DEADLINE)).unwrap();
    socket.write_all(format!("BRPOP {list} 0\r\n").as_bytes()).unwrap();
    eventually(DEADLINE, "the rival is blocked", || blocked(server, "brpop").pop());
    BufReader::new(socket)
}

/// Redis runs the commands of one packet before those of the clients that they unblock, so it drops the claim's script.
fn push_and_cut_off(server: &Redis) {
    let kills: Vec<_> =
        blocked(server, "brpoplpush").iter().map(|id| format!("CLIENT KILL ID {id}")).collect();
    server.answers(&format!("LPUSH q stranded\r\n{}", kills.join("\r\n")));
}

/// Another process whose session is in line, and which is stopped there.
fn stopped_in_line(server: &Redis) -> Process {
    let process =
        Process::start(&role("line::celery_restores_the_claim_of_a_killed_process", &untracked(server, &[])));
    until_in_line(server, 4);
    process.signal(Signal::STOP);
    let state = || std::fs::read_to_string(format!("/proc/{}/status", process.id())).unwrap();
    eventually(DEADLINE, "the process has stopped", || state().contains("(stopped)").then_some(()));
    process
}

#[tokio::test]
async fn a_session_that_has_missed_a_message_gets_one_turn() {
    let (server, sender) = server().await;
    let connection = connect(&server.url(0)).await;
    let (_session, mut inbox) = consume(&connection, Prefetch::Session(9), &["q"]).await;
    send(&sender, "q", "alone").await;
    assert_eq!(body(&next(&mut inbox).await), "alone");
    let _first = rival(&server, "q");
    send(&sender, "q", "missed").await;
    until_in_line(&server, 1);
    let second = rival(&server, "q");
    send(&sender, "q", "ours").await;
    let delivery = next(&mut inbox).await;
    assert_eq!((body(&delivery).as_str(), delivery.redelivered), ("ours", false));
    assert_eq!(ask(&server, "0", &["HLEN", "unacked"]), "2");
    server.cli(&["LPUSH", "q", "theirs"]);
    assert_eq!(second.lines().nth(4).unwrap().unwrap(), "theirs");
}

#[tokio::test]
async fn in_a_crowd_a_message_for_another_consumer_causes_no_fetch() {
    let (server, sender) = server().await;
    let crowd = "for number = 1, 500 do redis.call('SADD', 'celeriac.consumers.q', 'other.' .. number) end";
    server.cli(&["EVAL", crowd, "0"]);
    let connection = connect(&server.url(0)).await;
    let (_session, mut inbox) = consume(&connection, Prefetch::Session(9), &["q"]).await;
    send(&sender, "q", "alone").await;
    next(&mut inbox).await;
    let _rivals: Vec<_> = (0..40).map(|_| rival(&server, "q")).collect();
    eventually(DEADLINE, "all rivals are blocked", || (blocked(&server, "brpop").len() == 40).then_some(()));
    // Only a fetch reads the declaration of a queue.
    let fetches = || {
        let statistics = server.cli(&["INFO", "commandstats"]);
        statistics
            .split("cmdstat_hget:calls=")
            .nth(1)
            .unwrap()
            .split(',')
            .next()
            .unwrap()
            .parse::<u32>()
            .unwrap()
    };
    let before = fetches();
    for _ in 0..40 {
        let known = fetches();
        server.cli(&["LPUSH", "q", "theirs"]);
        eventually(DEADLINE, "a miss, or a place in line", || {
            (fetches() > known || !blocked(&server, "brpoplpush").is_empty()).then_some(())
        });
    }
    assert!(fetches() - before < 20, "{} fetches", fetches() - before);
    for (list, text) in [("q", "first"), ("q\x06\x169", "of another list"), ("q", "second")] {
        until_in_line(&server, 1);
        server.cli(&["LPUSH", list, text]);
        assert_eq!(body(&next(&mut inbox).await), text);
    }
}

#[tokio::test]
async fn the_lists_of_another_database_soon_cause_no_request() {
    for (query, queues) in [("", &["q"][..]), ("?polling_interval=200", &["a", "b", "c", "d", "q"])] {
        let (server, sender) = server().await;
        let worker = transport(&(server.url(0) + query)).connect_for_tasks(DEADLINE.into()).await.unwrap();
        for queue in queues {
            declare(&worker, queue).await;
        }
        let (_session, mut inbox) = consume(&worker, Prefetch::Session(9), queues).await;
        eventually(DEADLINE, "foreign messages without a request", || {
            let traffic = server.record(|| {
                for queue in queues.iter().cycle().take(20) {
                    ask(&server, "5", &["LPUSH", queue, "foreign"]);
                }
            });
            (traffic.requests(0) == 0 && blocked(&server, "brpoplpush").len() == queues.len()).then_some(())
        });
        for (text, priority) in [("first", None), ("of another list", Some(9)), ("second", None)] {
            sender.publish(&Address::queue("q"), message(text, priority)).await.unwrap();
            assert_eq!(body(&next(&mut inbox).await), text);
        }
    }
}

#[tokio::test]
async fn quiet_lists_give_their_few_sockets_to_a_busy_one() {
    let (server, sender) = server().await;
    let (connection, queues) = (connect(&server.url(0)).await, ["a", "b", "c", "d", "e", "q"]);
    for queue in queues {
        declare(&sender, queue).await;
    }
    let (_session, mut inbox) = consume(&connection, Prefetch::Session(9), &queues).await;
    send(&sender, "q", "alone").await;
    next(&mut inbox).await;
    let offer = |list: &str| {
        let rival = rival(&server, list);
        server.cli(&["LPUSH", list, "offered"]);
        drop(rival);
    };
    queues[..5].iter().for_each(|queue| offer(queue));
    until_in_line(&server, 3);
    eventually(DEADLINE, "a message of the busy list", || {
        offer("q");
        inbox.try_recv().ok()
    });
    eventually(DEADLINE, "few sockets", || (blocked(&server, "brpoplpush").len() <= 3).then_some(()));
}

#[tokio::test]
async fn celery_restores_the_claim_of_a_killed_process() {
    if let Some(url) = in_role() {
        let connection = connect(&url).await;
        let _consuming = consume(&connection, Prefetch::Session(9), &["q"]).await;
        std::future::pending::<()>().await;
    }
    let (server, sender) = server().await;
    let process = stopped_in_line(&server);
    // The owner counts as alive, however slow this test is.
    server.cli(&["ZINCRBY", "celeriac.owners", "600000", &owners(&server, "0")[0]]);
    server.cli(&["SCRIPT", "FLUSH"]);
    send(&sender, "q", r#""claimed""#).await;
    until(&server, "0", &["HLEN", "unacked"], "1").await;
    process.signal(Signal::KILL);
    until_in_line(&server, 0);
    let restore = "import sys, kombu
connection = kombu.Connection(sys.argv[1], transport_options={'visibility_timeout': -10})
connection.default_channel.qos.restore_visible(interval=1)
print(connection.SimpleQueue('q').get(timeout=100).payload)";
    assert_eq!(Python::find().run(restore, &[&server.url(0)], &[]).trim(), "claimed");
}

/// The socket of a host that has lost its power stays blocked.
#[tokio::test]
async fn a_silent_owner_claims_nothing() {
    let (server, sender) = server().await;
    let _process = stopped_in_line(&server);
    age(&server, "0", &owners(&server, "0")[0]);
    send(&sender, "q", "free").await;
    until_in_line(&server, 3);
    assert_eq!(sender.queue_len("q").await, Ok(1));
    assert_eq!(ask(&server, "0", &["EXISTS", "unacked", "celeriac.handover.q"]), "0");
}

#[tokio::test]
async fn a_message_whose_script_was_dropped_is_returned() {
    for returned_by in ["a new consumer", "the doctor", "the reaper"] {
        let (server, sender) = server().await;
        let _process = stopped_in_line(&server);
        push_and_cut_off(&server);
        until(&server, "0", &["LLEN", "celeriac.handover.q"], "1").await;
        if returned_by == "the reaper" {
            age(&server, "0", &owners(&server, "0")[0]);
        } else {
            // As after an earlier version has reaped the owner.
            server.cli(&["DEL", "celeriac.owners"]);
        }
        if returned_by == "the doctor" {
            let doctor = Doctor::open(&transport(&server.url(0))).await.unwrap();
            doctor.mend(&doctor.examine().await.unwrap()).await.unwrap();
        }
        let queues: &[&str] = if returned_by == "a new consumer" { &["q"] } else { &[] };
        let _session = consume(&sender, Prefetch::Nothing, queues).await;
        until(&server, "0", &["LRANGE", "q", "0", "-1"], "stranded").await;
    }
}

#[tokio::test]
async fn a_full_session_leaves_a_claim_to_others() {
    let (server, sender) = server().await;
    let connection = connect(&untracked(&server, &[])).await;
    let (session, mut inbox) = consume(&connection, Prefetch::Session(1), &["q"]).await;
    until_in_line(&server, 4);
    send(&sender, "q", "held").await;
    let held = next(&mut inbox).await;
    server.cli(&["LPUSH", "q\x06\x169", "later"]);
    until(&server, "0", &["LRANGE", "q\x06\x169", "0", "-1"], "later").await;
    session.settle(&[Settlement::Ack(held.tag)]).await.unwrap();
    assert_eq!(body(&next(&mut inbox).await), "later");
}

#[tokio::test]
async fn sessions_that_end_or_lose_their_sockets_lose_and_repeat_nothing() {
    const ROUNDS: usize = 45;
    let (server, sender) = server().await;
    let connection = connect(&untracked(&server, &[])).await;
    for round in 0..ROUNDS {
        let (session, _inbox) = consume(&connection, Prefetch::Session(9), &["q"]).await;
        until_in_line(&server, 4);
        match round % 3 {
            0 => tokio::join!(send(&sender, "q", round), session.close()).1,
            1 => tokio::join!(send(&sender, "q", round), session.unsubscribe("q")).1.unwrap(),
            _ => push_and_cut_off(&server),
        }
        session.close().await;
        until_in_line(&server, 0);
        assert_eq!(sender.purge("q").await, Ok(1), "round {round}");
        assert_eq!(ask(&server, "0", &["EXISTS", "unacked", "unacked_index", "celeriac.handover.q"]), "0");
    }
}

/// Earlier versions needed neither right.
#[tokio::test]
async fn a_user_who_may_not_wait_in_line_polls() {
    let (server, sender) = server().await;
    for rules in [&["-brpoplpush"][..], &["resetkeys", "~[^c]*", "~celeriac.[^h]*"]] {
        server.cli(&["ACL", "LOG", "RESET"]);
        let connection = connect(&untracked(&server, rules)).await;
        let (session, mut inbox) = consume(&connection, Prefetch::Session(9), &["q"]).await;
        let is_denied = |log: String| log.contains("brpoplpush") || log.contains("handover");
        eventually(DEADLINE, "the denial", || is_denied(server.cli(&["ACL", "LOG"])).then_some(()));
        send(&sender, "q", "polled").await;
        let delivery = next(&mut inbox).await;
        assert_eq!(body(&delivery), "polled");
        session.settle(&[Settlement::Ack(delivery.tag)]).await.unwrap();
        connection.close().await;
    }
}
