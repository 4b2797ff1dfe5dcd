//! The store goes on after an operator has deleted rows from its tables.

use celeriac_limits::HoldState::Ended;
use celeriac_limits::Store;
use celeriac_testkit::postgres;

use super::random::FAULTS;
use crate::support::{Worker, lanes};

#[tokio::test]
async fn the_remaining_tasks_run_after_rows_were_deleted() {
    let all = "TRUNCATE limit_clock, limit_client, limit_permit, limit_source, limit_entry, limit_message, limit_lane, limit_ready";
    let (server, database) = (postgres(), postgres().fresh_database());
    for (edit, expected) in [
        ("DELETE FROM limit_entry WHERE id = 'b1'", "a2 a3 b2"),
        ("DELETE FROM limit_entry WHERE id = 'a3'", "a2 b1 b2"),
        ("DELETE FROM limit_entry", ""),
        ("DELETE FROM limit_permit", "a2 a3 b1 b2"),
        ("DELETE FROM limit_lane", "a2 a3 b1 b2"),
        ("DELETE FROM limit_source", "a2 a3 b1 b2"),
        ("DELETE FROM limit_clock", "a2 a3 b1 b2"),
        (all, ""),
    ] {
        let store = Store::new(&server.url(&database)).unwrap();
        let mut worker = Worker::new(&store, 1, 0);
        worker.send("a1 a2 a3 b1 b2").await;
        assert_eq!(worker.take(1).await, "a1");
        server.sql(&database, &format!("SET search_path = celeriac; {edit}"));

        let (mut running, mut ran, mut lost_at) = ("a1".to_owned(), Vec::new(), None);
        while !running.is_empty() {
            lost_at = worker.report(&running, Ended).await.lost_at;
            running = worker.take(1).await;
            ran.push(running.clone());
        }
        ran.sort();
        assert_eq!(ran.join(" ").trim(), expected, "{edit}");
        assert!(lost_at.is_some(), "{edit}");
        assert_eq!(lanes(&store).await, [], "{edit}");
        assert_eq!(server.sql(&database, FAULTS), "", "{edit}");
        server.sql(&database, "DROP SCHEMA celeriac CASCADE");
    }
}
