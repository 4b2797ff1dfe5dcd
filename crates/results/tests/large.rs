//! Large values keep the guarantees of small ones, and stay out of Lua if the user has the rights for that.

use celeriac_protocol::{State, TaskMeta, Value};
use celeriac_results::conformance::id;
use celeriac_results::{ChordPart, ResultStore, Settings};
use celeriac_testkit::Redis;

use crate::redis::open;

const SIZE: usize = 1_100_000;

fn large(letter: &str) -> Value {
    letter.repeat(SIZE).into()
}

/// The URL of a user with the rights that the manual lists, less one. Lua keeps all that it touches from now on.
fn user(server: &Redis, denied: Option<&str>) -> String {
    let docs = include_str!("../../../docs/brokers/redis.md");
    let rules = |start| docs.split_once(start).unwrap().1.split('`').next().unwrap().split_whitespace();
    let user = "ACL SETUSER few reset on >word allkeys allchannels".split(' ');
    let rights = rules("A result store needs `").chain(rules("out of Lua with `")).chain(denied);
    server.cli(&user.chain(rights).collect::<Vec<_>>());
    server.cli(&["EVAL", "collectgarbage('stop')", "0"]);
    format!("redis://few:word@127.0.0.1:{}/0", server.port())
}

fn lua_has_a_large_value(server: &Redis) -> bool {
    server.cli(&["EVAL", "return collectgarbage('count') * 1024", "0"]).trim().parse::<usize>().unwrap()
        > SIZE
}

#[tokio::test]
async fn only_the_first_success_is_stored_and_published() {
    for denied in [None, Some("-watch"), Some("-multi"), Some("-exec"), Some("-strlen")] {
        let server = Redis::start();
        let (url, id) = (user(&server, denied), id());
        let [one, other] = [(); 2].map(|()| open(&url, Settings::default()));
        for store in [&one, &other] {
            store.store(&TaskMeta::revoked(&id, "early"), None).await.unwrap();
        }
        let [a, b] = ["a", "b"].map(|letter| TaskMeta::success(&id, large(letter)));
        tokio::try_join!(one.store(&a, None), other.store(&b, None)).unwrap();
        one.store(&TaskMeta::revoked(&id, "late"), None).await.unwrap();
        assert!([a, b].contains(&one.fetch(&id).await.unwrap()), "{denied:?}");
        assert!(server.cli(&["INFO", "commandstats"]).contains("cmdstat_publish:calls=3,"), "{denied:?}");
        assert_ne!(server.cli(&["TTL", &format!("celery-task-meta-{id}")]).trim(), "-1");
        assert_eq!(lua_has_a_large_value(&server), denied.is_some(), "{denied:?}");
    }
}

#[tokio::test]
async fn a_large_success_stays_even_if_only_python_can_decode_it() {
    let server = Redis::start();
    let start = r#"{"status": "SUCCESS", "result": {"__type__": "own", "__value__": ""#;
    let set = format!(r#"redis.call('SET', KEYS[1], ARGV[1] .. ('a'):rep({SIZE}) .. '"}}}}')"#);
    server.cli(&["EVAL", &set, "1", "celery-task-meta-a", start]);
    open(&server.url(0), Settings::default()).store(&TaskMeta::revoked("a", "late"), None).await.unwrap();
    assert!(server.cli(&["GETRANGE", "celery-task-meta-a", "0", "99"]).starts_with(start));
}

#[tokio::test]
async fn each_part_of_a_chord_counts_once() {
    for (chord_ordered, denied) in
        [(true, None), (false, None), (true, Some("-rename")), (false, Some("-multi"))]
    {
        let server = Redis::start();
        let store = open(&user(&server, denied), Settings { chord_ordered, ..Settings::default() });
        let count = async |index: i64, result: Value, again| {
            let (id, state) = (&index.to_string(), &State::Success);
            let part = ChordPart { group: "g", index: Some(index), id, state, result: &result, again };
            let header = store.claim_chord(&part, "me").await.unwrap()?;
            Some(header.parts.into_iter().map(|part| part.result).collect::<Vec<_>>())
        };
        store.set_chord_size("g", 3).await.unwrap();
        assert!(count(0, large("a"), false).await.is_none());
        assert!(count(0, large("b"), false).await.is_none());
        assert!(count(1, 1.into(), false).await.is_none());
        assert!(count(2, large("c"), false).await == Some(vec![large("a"), 1.into(), large("c")]));
        assert_eq!(lua_has_a_large_value(&server), denied.is_some(), "{denied:?}");
        assert!(count(2, large("d"), true).await == Some(vec![large("a"), 1.into(), large("d")]));
        store.chord_done("g").await.unwrap();
        assert!(count(2, large("e"), true).await.is_none());
        assert_eq!(server.cli(&["KEYS", "*"]).trim(), "celery-taskset-meta-g.c");
    }
}
