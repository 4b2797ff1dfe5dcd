//! Which part gets the header of a chord, and what the commit of a task's end needs.

use std::sync::Arc;

use celeriac_broker::commit::{Collector, collecting};
use celeriac_protocol::{State, TaskMeta, Value};
use celeriac_results::{ChordHeader, ChordPart, Saved};
use futures_util::future::try_join_all;

use super::Site;

pub(super) fn part<'a>(group: &'a str, id: &'a str, index: i64, result: &'a Value) -> ChordPart<'a> {
    ChordPart { group, index: Some(index), id, state: &State::Success, result, again: false }
}

pub(super) fn ids(header: &ChordHeader) -> Vec<&str> {
    header.parts.iter().map(|part| part.id.as_str()).collect()
}

#[tokio::test]
async fn of_parts_in_one_commit_only_the_last_gets_the_header() {
    let site = Site::default();
    let (store, null) = (site.store(), &Value::Null);
    store.set_chord_size("group", 3).await.unwrap();
    assert_eq!(store.chord_part(&part("group", "c", 2, null)).await, Ok(None));
    // `c` comes again, so it is not the last one, although it is written last.
    let parts = [part("group", "b", 1, null), part("group", "a", 0, null), part("group", "c", 2, null)];
    let headers = try_join_all(parts.iter().map(|part| store.chord_part(part))).await.unwrap();
    let headers: Vec<_> = headers.iter().map(|header| header.as_ref().map(ids)).collect();
    assert_eq!(headers, [Some(vec!["a", "b", "c"]), None, None]);
    assert_eq!(site.sql("SELECT last_part FROM celeriac.chord"), "b/1");
}

#[tokio::test]
async fn parts_with_one_id_count_by_their_indexes() {
    let site = Site::default();
    let (store, null) = (site.store(), &Value::Null);
    store.set_chord_size("group", 2).await.unwrap();
    assert_eq!(store.chord_part(&part("group", "a", 0, null)).await, Ok(None));
    let last = part("group", "a", 1, null);
    assert_eq!(ids(&store.chord_header("group", &[part("group", "a", 1, null)]).await.unwrap()), ["a", "a"]);
    assert_eq!(ids(&store.chord_part(&last).await.unwrap().unwrap()), ["a", "a"]);
}

#[tokio::test]
async fn a_collector_takes_all_writes_and_the_header_has_its_parts() {
    let site = Site::default();
    let (store, old, new) = (site.store(), &Value::from("old"), &Value::from("new"));
    let saved = Saved::group("group", [Saved::group("inner", [Saved::result("a")]), Saved::result("b")]);
    store.save_group("group", &saved).await.unwrap();
    store.set_chord_size("group", 2).await.unwrap();
    assert_eq!(store.chord_part(&part("group", "b", 1, old)).await, Ok(None));

    let collector = Collector::new(store.database().unwrap().into());
    let writes = async {
        store.store(&TaskMeta::success("a", 1), None).await.unwrap();
        assert_eq!(store.claim_chord(&part("group", "a", 0, new), "me").await, Ok(None));
        store.chord_done("group").await.unwrap();
        store.set_chord_size("next", 1).await.unwrap();
        store.save_group("next", &saved).await.unwrap();
        store.forget("a.checkpoint").await.unwrap();
    };
    collecting(Arc::clone(&collector), writes).await;
    let facts: Vec<serde_json::Value> = serde_json::from_str(&collector.take().facts()).unwrap();
    let kinds: Vec<_> = facts.iter().map(|facts| &facts["write"]).collect();
    assert_eq!(kinds, ["state", "part", "chord_done", "chord", "group", "forget"]);
    assert_eq!(
        site.sql("SELECT id, ended FROM celeriac.chord UNION SELECT id, 0 FROM celeriac.result"),
        "group|1"
    );

    let uncounted = [part("group", "b", 1, new), part("group", "a", 0, new)];
    let header = store.chord_header("group", &uncounted).await.unwrap();
    assert_eq!(Vec::from_iter(header.parts.iter().map(|part| &part.result)), [new, old]);
    assert_eq!(header.saved, Some(saved));
}

mod long {
    use super::*;

    #[tokio::test]
    async fn large_parts_and_results_come_in_pages() {
        let site = Site::default();
        let (store, large, names) =
            (site.store(), Value::from("x".repeat(5 << 20)), ["e", "d", "c", "b", "a"]);
        store.set_chord_size("group", names.len()).await.unwrap();
        let parts: Vec<_> =
            names.iter().zip(0..).map(|(id, index)| part("group", id, index, &large)).collect();
        let headers = try_join_all(parts.iter().map(|part| store.chord_part(part))).await.unwrap();
        assert_eq!(Vec::from_iter(headers.iter().flatten().map(ids)), [names]);

        let metas = names.map(|id| TaskMeta::success(id, large.clone()));
        try_join_all(metas.iter().map(|meta| store.store(meta, None))).await.unwrap();
        assert!(try_join_all(names.map(|id| store.fetch(id))).await.unwrap() == metas);
    }
}
