//! Chords with parts in both languages. The result of each part is its id.

use std::sync::Arc;

use celeriac_protocol::State;
use celeriac_results::conformance::DEADLINE;
use celeriac_results::{ChordHeader, ChordPart, ResultStore, Saved};
use celeriac_testkit::{Python, eventually, postgres};
use futures_util::future::join_all;
use tokio::time::timeout;

use super::{Layout, open};

struct Site {
    database: String,
    url: String,
    store: Arc<dyn ResultStore>,
}

impl Site {
    fn new(layout: Layout) -> Self {
        let database = layout.fresh_database();
        let url = layout.url(&postgres().url(&database));
        Site { store: open(&url), database, url }
    }

    /// The arguments of the bodies that Python calls.
    fn python(&self, actions: &[&str]) -> String {
        Python::find().run(include_str!("../scripts/postgres_chords.py"), actions, &[("BACKEND", &self.url)])
    }

    fn sql(&self, statements: &str) -> String {
        postgres().sql(&self.database, statements)
    }

    async fn start(&self, group: &str, ids: &[&str]) -> bool {
        let ids: Vec<_> = ids.iter().map(|id| (*id).to_owned()).collect();
        self.store.set_chord_members(group, &ids).await.unwrap()
    }

    async fn header(&self, group: &str, id: &str, claimant: &str) -> Option<ChordHeader> {
        let result = &id.into();
        let part = ChordPart { group, index: None, id, state: &State::Success, result, again: false };
        timeout(DEADLINE, self.store.claim_chord(&part, claimant)).await.unwrap().unwrap()
    }

    /// The results of all parts, if this one is to call the body.
    async fn end(&self, group: &str, id: &str, claimant: &str) -> Option<String> {
        let header = self.header(group, id, claimant).await?;
        assert_eq!(header.saved, None);
        Some(header.parts.iter().map(|part| part.result.as_str().unwrap()).collect::<Vec<_>>().join(","))
    }
}

#[tokio::test]
async fn the_last_part_calls_the_body_in_either_language() {
    let site = Site::new(Layout::Django);
    assert!(site.start("1", &["r1", "p1"]).await && site.start("2", &["r2", "p2"]).await);
    assert_eq!(site.python(&["start:3:r3,p3", "start:4:r4,p4", "end:1:p1", "end:3:p3"]), "");
    assert_eq!(site.end("1", "r1", "w").await.as_deref(), Some("r1,p1"));
    assert_eq!(site.end("3", "r3", "w").await.as_deref(), Some("r3,p3"));
    for _delivery in 0..2 {
        assert_eq!((site.end("2", "r2", "w").await, site.end("4", "r4", "w").await), (None, None));
    }
    assert_eq!(site.python(&["end:2:p2", "end:4:p4"]), "[[\"r2\", \"p2\"]]\n[[\"r4\", \"p4\"]]\n");
    assert_eq!(site.end("2", "r2", "w").await, None);
    assert_eq!(site.sql("SELECT count(*) FROM django_celery_results_chordcounter"), "0");
}

#[tokio::test]
async fn a_part_that_python_counts_twice_does_not_end_the_chord() {
    let site = Site::new(Layout::Django);
    site.python(&["start:g:p,a,b", "end:g:p", "end:g:p"]);
    assert_eq!(site.end("g", "a", "w").await, None);
    assert_eq!(site.end("g", "b", "w").await.as_deref(), Some("p,a,b"));
}

#[tokio::test]
async fn a_second_delivery_calls_the_body_of_a_worker_that_died() {
    let site = Site::new(Layout::Django);
    site.start("g", &["a", "b"]).await;
    assert_eq!(site.end("g", "a", "first").await, None);
    // The task that has started the chord is delivered again.
    site.start("g", &["a", "b"]).await;
    assert_eq!(site.end("g", "b", "dies").await.as_deref(), Some("a,b"));
    site.sql("UPDATE celeriac_chord SET claimed_until = now()");
    assert_eq!(site.end("g", "b", "second").await.as_deref(), Some("a,b"));
    site.store.chord_done("g").await.unwrap();
    assert_eq!(site.end("g", "b", "third").await, None);
    assert_eq!(site.sql("SELECT count(*) FROM celeriac_chord_part"), "0");

    site.start("g", &["a", "b"]).await;
    assert_eq!(site.end("g", "b", "again").await, None);
    assert_eq!(site.end("g", "a", "again").await.as_deref(), Some("a,b"));
}

#[tokio::test]
async fn parts_that_end_at_once_call_one_body() {
    let site = Site::new(Layout::Django);
    let ids: Vec<_> = (0..100).map(|number| number.to_string()).collect();
    site.store.set_chord_members("g", &ids).await.unwrap();
    let ends = join_all(ids.iter().map(|id| site.end("g", id, id))).await;
    assert_eq!(ends.into_iter().flatten().collect::<Vec<_>>(), [ids.join(",")]);
}

#[tokio::test]
async fn groups_in_a_header_keep_their_structure() {
    let site = Site::new(Layout::Django);
    let members = r#"[[["a", null], null], [["inner", null], [[["b", null], null], [["c", null], null]]]]"#;
    site.sql(&format!(
        "INSERT INTO django_celery_results_chordcounter VALUES (DEFAULT, 'g', '{members}', 2)"
    ));
    assert_eq!((site.header("g", "a", "w").await, site.header("g", "b", "w").await), (None, None));
    let inner = Saved::group("inner", [Saved::result("b"), Saved::result("c")]);
    let header = site.header("g", "c", "w").await.unwrap();
    assert_eq!((header.parts.len(), header.saved), (3, Some(Saved::group("g", [Saved::result("a"), inner]))));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_part_waits_for_the_transaction_that_starts_its_chord() {
    let site = Site::new(Layout::Django);
    // It commits when another session waits for it.
    let view = r#"DO $$ BEGIN
        INSERT INTO django_celery_results_chordcounter VALUES (DEFAULT, 'g', '[[["a", null], null]]', 1);
        FOR attempt IN 1..3000 LOOP
            EXIT WHEN EXISTS (SELECT FROM pg_locks WHERE NOT granted AND pg_backend_pid() = ANY(pg_blocking_pids(pid)));
            PERFORM pg_sleep(0.01);
        END LOOP; END $$"#;
    let database = site.database.clone();
    let view = std::thread::spawn(move || postgres().sql(&database, view));
    let asleep =
        "SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND wait_event = 'PgSleep'";
    eventually(DEADLINE, "the counter is inserted", || (site.sql(asleep) == "1").then_some(()));
    assert_eq!(site.end("g", "a", "w").await.as_deref(), Some("a"));
    view.join().unwrap();
}

#[tokio::test]
async fn in_celerys_tables_only_chord_unlock_calls_the_body() {
    let site = Site::new(Layout::Celery);
    assert!(!site.start("g", &["r", "p"]).await);
    assert_eq!(site.end("g", "r", "w").await, None);
    assert_eq!(site.python(&["end:g:p", "unlock:g:r,p"]), "[[\"r\", \"p\"]]\n");
    assert_eq!(site.end("g", "r", "w").await, None);
}
