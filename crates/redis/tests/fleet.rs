//! What a worker costs Redis in a large fleet, beside a frozen Redis, and while it dozes.

use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use celeriac_broker::{
    Address, Binding, Connection, ConnectionState, Exchange, ExchangeKind, Inbox, Prefetch, Queue, Session,
    Settlement, Topology, Transport,
};
use celeriac_redis::RedisTransport;
use celeriac_testkit::{Process, Redis, Signal, eventually};

use crate::support::*;

const REPLIES: &str = "reply.celery.pidbox";
const HOUR: Duration = Duration::from_secs(3600);

/// Adds owners that consume `q`, hold a lease and wait for replies. ARGV: their place, their number, their silence in ms.
const ADD_OWNERS: &str = r#"
local now, sep = redis.call('TIME')[1], '\6\22'
for number = 1, ARGV[2] do
    local owner = 'celeriac-' .. ARGV[1] .. '-' .. ARGV[3]:gsub('-', 'a') .. 'x' .. number .. '-0-3600'
    redis.call('ZADD', 'celeriac.owners', now * 1000 - ARGV[3], owner)
    redis.call('SADD', 'celeriac.owner.' .. owner, 'q')
    redis.call('SADD', 'celeriac.consumers.q', owner .. '.1')
    redis.call('SADD', '_kombu.binding.reply.celery.pidbox', owner .. sep .. sep .. owner .. '.reply.celery.pidbox')
    redis.call('ZADD', 'unacked_index', now + 3600, owner .. '.1.1')
end"#;

fn server() -> Redis {
    let server = Redis::start();
    // One worker of the fleet does the hourly sweep for all.
    server.cli(&["SET", "celeriac.aired", "done"]);
    server
}

fn add_owners(server: &Redis, place: &str, count: usize, silence: i64) {
    let answer = server.cli(&["EVAL", ADD_OWNERS, "0", place, &count.to_string(), &silence.to_string()]);
    assert_eq!(answer.trim(), "");
}

/// The time of an owner, in seconds from now.
fn lead(server: &Redis, owner: &str) -> i64 {
    let script = "return redis.call('ZSCORE', 'celeriac.owners', ARGV[1]) / 1000 - redis.call('TIME')[1]";
    ask(server, "0", &["EVAL", script, "0", owner]).parse().unwrap()
}

fn monitor(server: &Redis) -> Process {
    let monitor =
        Process::start(Command::new("redis-cli").args(["-p", &server.port().to_string(), "MONITOR"]));
    monitor.wait_for_line("OK", DEADLINE);
    monitor
}

fn mailbox(exclusive: bool) -> Topology {
    Topology {
        exchanges: vec![Exchange::new("celery.pidbox", ExchangeKind::Fanout)],
        queues: vec![Queue { auto_delete: true, exclusive, ..Queue::new("w.celery.pidbox") }],
        bindings: vec![Binding::new("w.celery.pidbox", "celery.pidbox", "")],
    }
}

/// Starts like a worker. Returns once it has answered a question and run a task.
async fn start(transport: &RedisTransport) -> (Arc<dyn Connection>, Arc<dyn Session>, Inbox) {
    let connection = transport.connect_for_tasks(HOUR.into()).await.unwrap();
    declare(&connection, "q").await;
    connection.declare(&mailbox(false)).await.unwrap();
    let replies = Topology {
        exchanges: vec![Exchange::new(REPLIES, ExchangeKind::Direct)],
        queues: vec![Queue::new(format!("asker.{REPLIES}"))],
        bindings: vec![Binding::new(format!("asker.{REPLIES}"), REPLIES, "asker")],
    };
    connection.declare(&replies).await.unwrap();
    connection.publish(&Address::exchange(REPLIES, "asker"), message("pong", None)).await.unwrap();
    let (session, mut inbox) = consume(&connection, Prefetch::Session(4), &["q", "w.celery.pidbox"]).await;
    send(&connection, "q", "task").await;
    session.settle(&[Settlement::Ack(next(&mut inbox).await.tag)]).await.unwrap();
    (connection, session, inbox)
}

/// The commands and the bytes of answers that the life of a worker costs, and the commands as `MONITOR` shows them.
async fn cost_of_a_life(each: usize) -> ([u64; 2], String) {
    let server = server();
    for silence in [-3_600_000, 5_000, 60_000] {
        add_owners(&server, "elsewhere", each, silence);
    }
    let transport = transport(&named(&server.url(0), "worker"));
    let monitor = monitor(&server);
    server.cli(&["CONFIG", "RESETSTAT"]);
    let (first, _session, mut inbox) = start(&transport).await;
    send(&first, "q", "held").await;
    next(&mut inbox).await;
    let looks = || monitor.log().matches(r#""-inf""#).count();
    eventually(DEADLINE, "heartbeats that look for dead owners", || (looks() >= 4).then_some(()));
    cut_off(&server, "worker");
    first.closed().await;
    let second = transport.connect_for_tasks(HOUR.into()).await.unwrap();
    let (_session, mut inbox) = consume(&second, Prefetch::Session(1), &["q"]).await;
    assert_eq!(body(&next(&mut inbox).await), "held");
    let left = || monitor.log().matches(r#""DEL" "celeriac.owner."#).count();
    eventually(DEADLINE, "the end of the first owner", || (left() > 0).then_some(()));
    second.close().await;
    let cost = [
        statistic(&server, "commandstats", ":calls="),
        statistic(&server, "stats", "total_net_output_bytes:"),
    ];
    assert_eq!(ask(&server, "0", &["SCARD", "celeriac.consumers.q"]), (3 * each).to_string());
    assert_eq!(ask(&server, "0", &["HEXISTS", "celeriac.queues", "w.celery.pidbox"]), "0");
    assert_eq!(ask(&server, "0", &["LLEN", &format!("asker.{REPLIES}")]), "1");
    server.cli(&["ECHO", "the-end"]);
    monitor.wait_for_line("the-end", DEADLINE);
    (cost, monitor.log())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_worker_costs_no_more_among_thousands_of_live_late_and_dead_owners() {
    let ((small, _), (large, commands)) = (cost_of_a_life(10).await, cost_of_a_life(2000).await);
    // The number of heartbeats differs by chance. One command for each owner would be several times the whole cost.
    assert!(large[0] < 2 * small[0] && large[1] < 2 * small[1], "commands and bytes: {small:?}, {large:?}");
    // These count as one command, however much they read.
    let whole = [
        r#""SMEMBERS" "celeriac.consumers.q""#,
        r#""SMEMBERS" "_kombu.binding.reply."#,
        r#""ZRANGE" "celeriac.owners""#,
        r#""ZSCAN""#,
    ];
    for line in commands.lines() {
        let is_unlimited =
            line.contains("ZRANGEBYSCORE") && (!line.contains("LIMIT") || line.ends_with(r#""-1""#));
        assert!(!is_unlimited && !whole.iter().any(|command| line.contains(command)), "{line}");
    }
}

#[cfg(target_os = "linux")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dead_neighbours_are_reaped_together_behind_hundreds_of_silent_owners() {
    let server = server();
    let worker = transport(&server.url(0)).connect_for_tasks(HOUR.into()).await.unwrap();
    let _session = worker.open_session(Prefetch::Unlimited).await.unwrap();
    let own = owners(&server, "0").remove(0);
    add_owners(&server, "elsewhere", 700, 60_000);
    add_owners(&server, own.split('-').nth(1).unwrap(), 100, 20_000);
    until(&server, "0", &["ZCARD", "celeriac.owners"], "701").await;
    assert_eq!(ask(&server, "0", &["SCARD", "celeriac.consumers.q"]), "700");
    let scans = statistic(&server, "commandstats", "cmdstat_zscan:calls=");
    assert!(scans < 10, "{scans} scans of the leases");
}

#[tokio::test]
async fn a_user_needs_neither_scard_nor_tracking() {
    let server = server();
    server.cli(&["ACL", "SETUSER", "old", "on", ">word", "~*", "&*", "+@all", "-scard", "-client|tracking"]);
    add_owners(&server, "elsewhere", 50, -3_600_000);
    let (_connection, _session, mut inbox) =
        start(&transport(&server.url(0).replace("//", "//old:word@"))).await;
    eventually(DEADLINE, "a line", || (statistic(&server, "clients", "blocked_clients:") == 4).then_some(()));
    server.cli(&["LPUSH", "q", "claimed"]);
    assert_eq!(body(&next(&mut inbox).await), "claimed");
}

/// Without a restart the next connection knows the leases of the lost one, and needs no scan.
#[tokio::test]
async fn a_lease_that_a_restart_has_brought_back_is_requeued() {
    let server = server();
    let transport = transport(&server.url(0));
    let (connection, session, mut inbox) = start(&transport).await;
    send(&connection, "q", "undone").await;
    let delivery = next(&mut inbox).await;
    server.cli(&["EVAL", "redis.call('COPY', 'unacked', 'a') redis.call('COPY', 'unacked_index', 'b')", "0"]);
    session.settle(&[Settlement::Ack(delivery.tag)]).await.unwrap();
    server.cli(&["EVAL", "redis.call('COPY', 'a', 'unacked') redis.call('COPY', 'b', 'unacked_index')", "0"]);
    server.restart();
    connection.closed().await;
    let connection = transport.connect_for_tasks(HOUR.into()).await.unwrap();
    let (_session, mut inbox) = consume(&connection, Prefetch::Session(1), &["q"]).await;
    assert_eq!(body(&next(&mut inbox).await), "undone");
}

mod long {
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_frozen_redis_gets_no_heartbeat_behind_an_unanswered_one() {
        let server = server();
        let connection =
            connect(&format!("{}?health_check_interval=10&socket_connect_timeout=1", server.url(0))).await;
        let _session = connection.open_session(Prefetch::Unlimited).await.unwrap();
        server.cli(&["CONFIG", "RESETSTAT"]);
        server.signal(Signal::STOP);
        eventually(DEADLINE, "a block", || (connection.state() == ConnectionState::Blocked).then_some(()));
        server.signal(Signal::CONT);
        // Its answer comes after all that has piled up.
        connection.labels().unwrap().has_label("any").await.unwrap();
        let heartbeats = statistic(&server, "commandstats", "cmdstat_zadd:calls=");
        assert!(heartbeats <= 4, "{heartbeats} heartbeats");
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_worker_with_a_polling_interval_dozes_until_it_gets_a_message() {
        let with_rights = async |rights: &str| {
            let server = server();
            server.cli(&["ACL", "SETUSER", "billed", "on", ">word", "~*", "&*", "+@all", rights]);
            let url = format!("{}?polling_interval=200", server.url(0).replace("//", "//billed:word@"));
            let (worker, sender) = (
                transport(&url).connect_for_tasks(HOUR.into()).await.unwrap(),
                connect(&server.url(0)).await,
            );
            let queues = ["high", "q", "low"];
            for queue in queues {
                declare(&worker, queue).await;
            }
            worker.declare(&mailbox(true)).await.unwrap();
            let (session, mut inbox) = consume(&worker, Prefetch::Session(4), &queues).await;
            let owner = owners(&server, "0").remove(0);
            let until_it_dozes =
                || eventually(DEADLINE, "a doze", || (lead(&server, &owner) > 100).then_some(()));
            until_it_dozes();
            // The last two polls after the start may fall into the sample.
            let requests = server.record(|| std::thread::sleep(Duration::from_secs(10))).requests(0);
            assert!(requests <= 2, "{requests} requests");
            assert!(session.claim().unwrap().holds());

            let monitor = monitor(&server);
            sender.publish(&Address::queue("low"), message("task", Some(9))).await.unwrap();
            let delivery = next(&mut inbox).await;
            // The script that leases the message sets the time back. A heartbeat, which has `XX`, may never follow.
            monitor.wait_for_line(r#""ZADD" "celeriac.owners" "1"#, DEADLINE);
            assert!(lead(&server, &owner) <= 1, "its death would be noticed late");
            let time = || ask(&server, "0", &["ZSCORE", "celeriac.owners", &owner]);
            let woken = time();
            eventually(DEADLINE, "a heartbeat", || (time() != woken).then_some(()));
            assert!(lead(&server, &owner) <= 1, "it dozes with a lease");
            session.settle(&[Settlement::Ack(delivery.tag)]).await.unwrap();
            until_it_dozes();
            // It may as well have died, so a worker of the same name gets the mailbox.
            sender.declare(&mailbox(true)).await.unwrap();
        };
        with_rights("+@all").await;
        with_rights("-client|tracking").await;
    }
}
