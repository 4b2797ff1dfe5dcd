//! Redis executes a command, but its answer is lost, so the command is repeated.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

use celeriac_protocol::{State, Value};
use celeriac_results::conformance::id;
use celeriac_results::{ChordPart, ResultStore, Settings};
use celeriac_testkit::{Proxy, Redis};

use crate::redis;

/// This also holds if Redis has forgotten the script in between.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_part_counts_once_if_the_answer_is_lost() {
    let server = Redis::start();
    let (proxy, loses) = (Proxy::start(server.port()), Arc::new(AtomicBool::new(false)));
    let (url, losing) = (format!("redis://127.0.0.1:{}/0", proxy.port()), loses.clone());
    proxy.edit_answers(move |answer| (!losing.swap(false, SeqCst)).then(|| answer.to_vec()));
    for chord_ordered in [true, false] {
        let store = redis::open(&url, Settings { chord_ordered, ..Settings::default() });
        for forgets in [false, true] {
            let group = id();
            store.set_chord_size(&group, 3).await.unwrap();
            let count = async |id: &str| {
                let (state, result) = (&State::Success, &Value::from(id));
                let part = ChordPart { group: &group, index: None, id, state, result, again: false };
                store.chord_part(&part).await.unwrap()
            };
            assert_eq!(count("a").await, None);
            let lost = async |id: &str| {
                loses.store(true, SeqCst);
                let forgetting = async {
                    while loses.load(SeqCst) {
                        tokio::task::yield_now().await;
                    }
                    if forgets {
                        server.cli(&["SCRIPT", "FLUSH"]);
                    }
                };
                tokio::join!(count(id), forgetting).0
            };
            assert_eq!(lost("b").await, None);
            let header = lost("c").await.expect("all parts");
            let ids: Vec<_> = header.parts.iter().map(|part| part.id.as_str()).collect();
            assert_eq!(ids, ["a", "b", "c"], "{chord_ordered} {forgets}");
        }
        store.close().await;
    }
}
