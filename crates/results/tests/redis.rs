use std::sync::Arc;

use async_trait::async_trait;
use celeriac_protocol::{State, TaskMeta, Value};
use celeriac_results::conformance::{DEADLINE, Fixture, Stores, id};
use celeriac_results::{ChordPart, Error, RedisStore, ResultStore, Settings};

struct Redis;

pub fn open(url: &str, settings: Settings) -> Arc<RedisStore> {
    Arc::new(RedisStore::parse(url, settings).unwrap())
}

#[async_trait]
impl Fixture for Redis {
    async fn open(&self, settings: Settings) -> Stores {
        let url = celeriac_testkit::redis().url(9);
        Stores { caller: open(&url, settings.clone()), worker: open(&url, settings) }
    }
}

celeriac_results::suite!(Redis);
celeriac_results::suite!(Redis, one_claimant_calls_the_body);

/// A server that is as strict with scripts as Dragonfly and ElastiCache Serverless.
mod strict {
    use std::sync::LazyLock;

    use super::{Fixture, Settings, Stores, async_trait, open};

    struct Strict;

    #[async_trait]
    impl Fixture for Strict {
        async fn open(&self, settings: Settings) -> Stores {
            static URL: LazyLock<String> =
                LazyLock::new(|| celeriac_testkit::redis().with_strict_scripts().url(9));
            Stores { caller: open(&URL, settings.clone()), worker: open(&URL, settings) }
        }
    }

    celeriac_results::suite!(Strict);
}

fn cli(args: &[&str]) -> String {
    let args: Vec<_> = ["-n", "9"].iter().chain(args).copied().collect();
    celeriac_testkit::redis().cli(&args).trim().to_owned()
}

#[tokio::test]
async fn keys_and_expiry_are_the_same_as_in_celery() {
    let url = celeriac_testkit::redis().url(9);
    let day = open(&url, Settings::default());
    let id = id();
    day.store(&TaskMeta::success(&id, 1), None).await.unwrap();
    let key = format!("celery-task-meta-{id}");
    let seconds: u32 = cli(&["TTL", &key]).parse().unwrap();
    assert!((86_000..=86_400).contains(&seconds), "{seconds}");
    day.close().await;

    for (global, prefix) in [("mine", "mine_"), ("mine:", "mine:")] {
        let global_keyprefix = Some(global.to_owned());
        let store = open(&url, Settings { expires: None, global_keyprefix, ..Settings::default() });
        store.store(&TaskMeta::success(&id, 1), None).await.unwrap();
        assert_eq!(cli(&["TTL", &format!("{prefix}celery-task-meta-{id}")]), "-1");
        assert_eq!(store.wait(&id).await.unwrap(), TaskMeta::success(&id, 1));
        store.close().await;
    }
}

#[tokio::test]
async fn invalid_data_is_reported_and_can_be_replaced() {
    let store = open(&celeriac_testkit::redis().url(9), Settings::default());
    for garbage in ["not json", "[1, 2]", "{}", r#"{"status": 5}"#] {
        let id = id();
        cli(&["SET", &format!("celery-task-meta-{id}"), garbage]);
        for outcome in [store.fetch(&id).await, store.wait(&id).await] {
            assert!(matches!(outcome, Err(Error::Invalid { .. })), "{garbage}: {outcome:?}");
        }
        store.store(&TaskMeta::success(&id, 1), None).await.unwrap();
        assert_eq!(store.fetch(&id).await.unwrap(), TaskMeta::success(&id, 1));
    }
    let id = id();
    cli(&["RPUSH", &format!("celery-task-meta-{id}"), "x"]);
    let outcome = store.fetch(&id).await;
    assert!(matches!(outcome, Err(Error::Invalid { .. })), "{outcome:?}");
    store.close().await;
}

/// Other programs may write the fields in any order.
#[tokio::test]
async fn successes_in_other_formats_are_not_replaced() {
    let store = open(&celeriac_testkit::redis().url(9), Settings::default());
    for kept in [r#"{"result":"theirs","status":"SUCCESS"}"#, r#"{"status":"SUCCESS","result":"theirs"}"#] {
        let id = id();
        cli(&["SET", &format!("celery-task-meta-{id}"), kept]);
        store.store(&TaskMeta::success(&id, "ours"), None).await.unwrap();
        assert_eq!(store.fetch(&id).await.unwrap(), TaskMeta::success(&id, "theirs"));
    }
    store.close().await;
}

#[tokio::test]
async fn concurrent_results_share_one_command() {
    let server = celeriac_testkit::Redis::start();
    let store = open(&server.url(0), Settings::default());
    store.store(&TaskMeta::success(id(), 1), None).await.unwrap();
    server.cli(&["CONFIG", "RESETSTAT"]);
    let metas: Vec<_> = (0..100).map(|number| TaskMeta::success(id(), number)).collect();
    futures_util::future::try_join_all(metas.iter().map(|meta| store.store(meta, None))).await.unwrap();
    let stats = server.cli(&["INFO", "commandstats"]);
    let calls = |command: &str| {
        let line = stats.lines().find_map(|line| line.strip_prefix(&format!("cmdstat_{command}:calls=")))?;
        line.split(',').next()?.parse::<u32>().ok()
    };
    // Redis also counts the commands that the script calls. Only `evalsha` is a round trip.
    assert_eq!((calls("evalsha"), calls("eval"), calls("multi")), (Some(1), None, None), "{stats}");
    assert_eq!(
        (calls("exists"), calls("get"), calls("strlen"), calls("setex"), calls("publish")),
        (Some(1), None, None, Some(100), Some(100)),
        "{stats}"
    );
    store.close().await;
}

#[tokio::test]
async fn a_batch_replaces_no_success_with_or_without_the_right_to_exists() {
    for right in ["+exists", "-exists"] {
        let server = celeriac_testkit::Redis::start();
        let store = open(&server.url(0), Settings::default());
        let (earlier, twice) = (id(), id());
        store.store(&TaskMeta::success(&earlier, 1), None).await.unwrap();
        server.cli(&["ACL", "SETUSER", "default", right]);
        for batch in [[(&twice, 1), (&twice, 2)], [(&id(), 1), (&earlier, 2)]] {
            let metas = batch.map(|(id, value)| TaskMeta::success(id, value));
            futures_util::future::try_join_all(metas.iter().map(|meta| store.store(meta, None)))
                .await
                .unwrap();
            for (id, _) in batch {
                assert_eq!(store.fetch(id).await.unwrap(), TaskMeta::success(id, 1), "{right}");
            }
        }
        assert_eq!(server.cli(&["ACL", "LOG"]).trim(), "", "{right}");
        store.close().await;
    }
}

/// The store unsubscribes from tasks that have no waiters any more.
#[tokio::test]
async fn subscriptions_end_with_their_waiters() {
    let server = celeriac_testkit::Redis::start();
    let stores = Stores {
        caller: open(&server.url(0), Settings::default()),
        worker: open(&server.url(0), Settings::default()),
    };
    let channels = async |wanted: usize| {
        let poll = async {
            let count = || server.cli(&["PUBSUB", "CHANNELS", "*"]).split_whitespace().count();
            while count() != wanted {
                tokio::time::sleep(std::time::Duration::from_millis(10)).await;
            }
        };
        tokio::time::timeout(DEADLINE, poll).await.expect("the channels of those who wait");
    };
    let metas: Vec<_> = (0..100).map(|number| TaskMeta::success(id(), number)).collect();
    let mut waits = Box::pin(futures_util::future::join_all(metas.iter().map(|meta| stores.wait(&meta.id))));
    tokio::select! {
        _ = &mut waits => panic!("ready before it was stored"),
        () = channels(100) => {}
    }
    for meta in &metas[..50] {
        stores.store(meta).await.unwrap();
    }
    drop(waits);
    channels(0).await;
    stores.close().await;
}

/// This test needs a server with its own configuration.
#[tokio::test]
async fn tls_and_unix_sockets_work() {
    let (tls, folder, port) =
        (celeriac_testkit::Tls::generate(), celeriac_testkit::TempDir::new(), celeriac_testkit::free_port());
    let socket = folder.path().join("redis.sock");
    let mut command = std::process::Command::new("redis-server");
    command.args(["--port", "0", "--bind", "127.0.0.1", "--save", "", "--dir"]).arg(folder.path());
    command.arg("--unixsocket").arg(&socket).args(["--tls-port", &port.to_string()]);
    command.arg("--tls-cert-file").arg(tls.certificate()).arg("--tls-key-file").arg(tls.key());
    command.arg("--tls-ca-cert-file").arg(tls.authority()).args(["--tls-auth-clients", "no"]);
    let server = celeriac_testkit::Process::start(&command);
    server.wait_for_line("Ready to accept connections", std::time::Duration::from_secs(30));

    let authority = tls.authority();
    let trusted =
        format!("rediss://localhost:{port}/3?ssl_cert_reqs=required&ssl_ca_certs={}", authority.display());
    let meta = TaskMeta::success(id(), 1);
    for url in [
        trusted.as_str(),
        &format!("rediss://localhost:{port}/3?ssl_cert_reqs=none"),
        &format!("redis+socket://{}?virtual_host=3", socket.display()),
    ] {
        let stores =
            Stores { caller: open(url, Settings::default()), worker: open(url, Settings::default()) };
        stores.store(&meta).await.unwrap();
        assert_eq!(stores.wait(&meta.id).await, meta, "{url}");
        stores.close().await;
    }
    // Without the authority, the certificate is not trusted.
    let store = open(&format!("rediss://localhost:{port}/3"), Settings::default());
    let refused = store.fetch(&meta.id).await.unwrap_err().to_string();
    assert!(refused.contains("certificate"), "{refused}");
}

/// Creates a user with the rights that docs/brokers/redis.md lists for a result store.
#[tokio::test]
async fn the_documented_rights_of_a_user_are_sufficient() {
    let docs = include_str!("../../../docs/brokers/redis.md");
    let rules = docs.split("A result store needs `").nth(1).and_then(|rest| rest.split('`').next());
    let rules: Vec<_> = rules.expect("the rules in docs/brokers/redis.md").split_whitespace().collect();
    let server = celeriac_testkit::Redis::start();
    let keys = docs.split("for `~celery").nth(1).and_then(|rest| rest.split('`').next());
    let keys = format!("~celery{}", keys.expect("the keys in docs/brokers/redis.md"));
    let keys: Vec<_> = keys.split_whitespace().collect();
    server.cli(&[&["ACL", "SETUSER", "few", "on", ">word", "resetchannels"][..], &keys, &rules].concat());
    let url = format!("redis://few:word@127.0.0.1:{}/3", server.port());
    let stores = Stores { caller: open(&url, Settings::default()), worker: open(&url, Settings::default()) };
    for expires in [None, Some(std::time::Duration::from_secs(900))] {
        let worker = open(&url, Settings { expires, ..Settings::default() });
        let meta = TaskMeta::success(id(), 1);
        worker.store(&meta, None).await.unwrap();
        assert_eq!(stores.wait(&meta.id).await, meta);
        worker.close().await;
        stores.caller.forget(&meta.id).await.unwrap();
    }
    let (one, other) = tokio::join!(stores.caller.fetch("one"), stores.caller.fetch("other"));
    assert!(one.is_ok() && other.is_ok(), "{one:?} {other:?}");
    for chord_ordered in [true, false] {
        let (worker, group) = (open(&url, Settings { chord_ordered, ..Settings::default() }), id());
        worker.set_chord_size(&group, 1).await.unwrap();
        for again in [false, true] {
            let (state, result) = (&State::Success, &Value::from(again));
            let part = ChordPart { group: &group, index: Some(0), id: "a", state, result, again };
            assert!(worker.chord_part(&part).await.unwrap().is_some());
            // As if the body had not been called in time.
            server.cli(&["-n", "3", "DEL", &format!("celery-taskset-meta-{group}.c")]);
        }
        worker.chord_done(&group).await.unwrap();
        worker.save_group(&group, &Value::Null).await.unwrap();
        assert_eq!(worker.restore_group(&group).await.unwrap(), Some(Value::Null));
        worker.close().await;
    }
    stores.close().await;
}

#[tokio::test]
async fn what_is_denied_is_named() {
    let server = celeriac_testkit::Redis::start();
    for (rule, name) in [
        ("resetkeys", "a script with celery-task-meta-a"),
        ("-setex", "SETEX with celery-task-meta-a"),
        ("resetchannels", "PUBLISH with celery-task-meta-a"),
        ("-subscribe", "SUBSCRIBE celery-task-meta-*"),
        ("-del", "DEL celery-task-meta-a"),
    ] {
        server.cli(&["FLUSHALL"]);
        server.cli(&["ACL", "SETUSER", "few", "on", ">word", "allkeys", "allchannels", "+@all", rule]);
        let store = open(&format!("redis://few:word@127.0.0.1:{}/0", server.port()), Settings::default());
        let outcome = async {
            store.store(&TaskMeta::success("a", 1), None).await?;
            store.forget("a").await?;
            store.wait("a").await
        };
        let error = tokio::time::timeout(DEADLINE, outcome).await.unwrap().unwrap_err().to_string();
        assert!(error.contains(&format!("the user may not use {name}")), "{error}");
        store.close().await;
    }
}

/// A part may have run on a Python worker before. Python's JSON has another format.
#[tokio::test]
async fn a_part_that_python_has_counted_counts_once() {
    let url = celeriac_testkit::redis().url(9);
    for chord_ordered in [true, false] {
        let (store, group) = (open(&url, Settings { chord_ordered, ..Settings::default() }), id());
        let counted = r#"[1, "\u00f6\"\\\n\u007f\ud83d\ude00", "SUCCESS", 1]"#;
        let key = format!("celery-taskset-meta-{group}.j");
        cli(&if chord_ordered { vec!["ZADD", &key, "0", counted] } else { vec!["RPUSH", &key, counted] });
        store.set_chord_size(&group, 1).await.unwrap();
        let (id, state, result) = ("\u{f6}\"\\\n\u{7f}\u{1f600}", &State::Success, &Value::from(2));
        let part = ChordPart { group: &group, index: Some(0), id, state, result, again: true };
        let header = store.chord_part(&part).await.unwrap().expect("all parts");
        assert_eq!(header.parts, [TaskMeta { children: Vec::new(), ..TaskMeta::success(id, 2) }]);
        store.close().await;
    }
}

/// Since version 5.7, Celery stores which parts were counted, and who calls the body.
#[tokio::test]
async fn notes_of_newer_celery_versions_are_used() {
    let url = celeriac_testkit::redis().url(9);
    for chord_ordered in [true, false] {
        let (store, group) = (open(&url, Settings { chord_ordered, ..Settings::default() }), id());
        let key = |suffix: &str| format!("celery-taskset-meta-{group}{suffix}");
        let count = async |id: &str, index: i64, again: bool| {
            let (state, result) = (&State::Success, &Value::from(index));
            let part = ChordPart { group: &group, index: Some(index), id, state, result, again };
            store.chord_part(&part).await.unwrap().map(|header| header.parts.len())
        };
        // A part that was counted in an unknown format counts once, however often it is delivered.
        store.set_chord_size(&group, 3).await.unwrap();
        let (parts, noted) = (key(".j"), key(".d"));
        cli(&if chord_ordered {
            vec!["ZADD", &parts, "0", "opaque"]
        } else {
            vec!["RPUSH", &parts, "opaque"]
        });
        cli(&["SADD", &noted, "a:0"]);
        assert_eq!(count("a", 0, true).await, None);
        assert_eq!(count("b", 1, false).await, None);
        assert_eq!(cli(&["SISMEMBER", &noted, "b:1"]), "1");

        // Another worker must call the body. If it dies, the worker of a part that is delivered again does.
        store.set_chord_size(&group, 1).await.unwrap();
        cli(&["DEL", &parts, &noted]);
        cli(&["SET", &key(".c"), "another", "PX", "600000"]);
        assert_eq!(count("c", 2, false).await, None);
        cli(&["PEXPIRE", &key(".c"), "1500"]);
        assert_eq!(count("c", 2, true).await, Some(1));
        store.chord_done(&group).await.unwrap();
        assert_eq!(cli(&["GET", &key(".c")]), "done");
        assert_eq!(count("c", 2, true).await, None);
        assert_eq!(cli(&["EXISTS", &parts, &noted, &key(".s")]), "0");
        // The same chord may be sent again.
        store.set_chord_size(&group, 1).await.unwrap();
        assert_eq!(count("c", 2, false).await, Some(1));
        store.close().await;
    }
}

/// Celery before 5.7 neither deletes nor resets the notes about the previous run, and sets the size last.
#[tokio::test]
async fn a_chord_can_be_sent_again() {
    let url = celeriac_testkit::redis().url(9);
    for (chord_ordered, expires) in [(true, None), (false, Some(std::time::Duration::from_secs(900)))] {
        let (store, group) = (open(&url, Settings { chord_ordered, expires, ..Settings::default() }), id());
        let key = |suffix: &str| format!("celery-taskset-meta-{group}{suffix}");
        for is_ended_by_celery in [false, true, false] {
            let mut parts = Vec::new();
            for (id, index) in [("a", 0), ("b", 1)] {
                if id == "b" {
                    cli(&["SET", &key(".s"), "2"]);
                }
                let (state, result) = (&State::Success, &Value::Null);
                let part = ChordPart { group: &group, index: Some(index), id, state, result, again: false };
                parts.push(store.chord_part(&part).await.unwrap().map(|header| header.parts.len()));
            }
            assert_eq!(parts, [None, Some(2)]);
            if is_ended_by_celery {
                cli(&["DEL", &key(".j"), &key(".t"), &key(".s"), &key(".c")]);
                let seconds: i32 = cli(&["TTL", &key(".d")]).parse().unwrap();
                assert!(seconds > 0, "{seconds}");
            } else {
                store.chord_done(&group).await.unwrap();
            }
        }
        store.close().await;
    }
}

/// A part may be delivered again while it still runs elsewhere.
#[tokio::test]
async fn only_one_run_of_the_last_part_calls_the_body() {
    let (store, group) = (open(&celeriac_testkit::redis().url(9), Settings::default()), id());
    store.set_chord_size(&group, 1).await.unwrap();
    let run = async |again: bool| {
        let (state, result) = (&State::Success, &Value::Null);
        let part = ChordPart { group: &group, index: Some(0), id: "a", state, result, again };
        store.chord_part(&part).await.unwrap()
    };
    assert!(run(false).await.is_some());
    let (other, ()) = tokio::join!(run(true), async {
        // The part was counted, but another run has claimed the body.
        assert!(run(false).await.is_none());
        store.chord_done(&group).await.unwrap();
    });
    assert_eq!(other, None);
    store.close().await;
}

/// If Redis refuses the password, there are no retries.
#[tokio::test]
async fn a_refused_password_is_an_error() {
    let server = celeriac_testkit::Redis::start();
    server.cli(&["CONFIG", "SET", "requirepass", "right"]);
    let url = |password: &str| format!("redis://:{password}@127.0.0.1:{}/0", server.port());
    let (right, wrong) = (open(&url("right"), Settings::default()), open(&url("wrong"), Settings::default()));
    let meta = TaskMeta::success(id(), 1);
    right.store(&meta, None).await.unwrap();
    for outcome in [wrong.fetch(&meta.id).await, wrong.wait(&meta.id).await] {
        assert!(matches!(outcome, Err(Error::Unavailable { .. })), "{outcome:?}");
    }
    assert_eq!(right.wait(&meta.id).await.unwrap(), meta);
}
