//! Retries of failed tasks from their rows.

use celeriac_broker::parts::Retried;
use celeriac_protocol::Value;

use super::{all, bytes, store, store_in};
use crate::support::*;

const NEW: &str = "00000000-0000-4000-8000-000000000001";

#[tokio::test]
async fn a_retry_starts_anew_and_keeps_all_other_values_in_any_encoding() {
    let odd = r#"{"z": [NaN, -Infinity, 1e+22, 1.0, "NaN"], "a": "\u0000 \ud800 \\\" %n\" %b € \\", "": ""}"#;
    let envelope = format!(
        r#"{{"body": "", "redelivered": true, "content-type": "application/x-python-serialize", "headers": {{"task": "add",
        "id": "old", "root_id": "root", "parent_id": "root", "retries": 3, "group": "g", "group_index": 1, "eta": "2999-01-01T00:00:00",
        "expires": "2000-01-01T00:00:00", "celeriac_deliveries": 2, "celeriac_again": true, "x-death": [], "odd": {odd}}},
        "properties": {{"correlation_id": "old", "reply_to": "caller", "priority": 4, "expiration": "1"}}}}"#
    );
    for encoding in ["UTF8", "LATIN1", "SQL_ASCII"] {
        let database = store_in(encoding).await;
        database.sql(&format!("SELECT fail('old', {}, later())", bytes(&envelope)));
        database.sql("INSERT INTO celeriac.revocation VALUES ('old', now() + interval '1 day')");
        assert_eq!(database.sql(&format!("SELECT celeriac.retry('old', '{NEW}')")), NEW);
        let has_odd = format!("SELECT position({} IN envelope) > 0 FROM celeriac.message", bytes(odd));
        assert_eq!(database.sql(&has_odd), "t", "{encoding}");
        let tasks = database.sql("SELECT id, status, can_retry, retried_as FROM celeriac.task ORDER BY id");
        assert_eq!(tasks, format!("{NEW}|waiting|f|\nold|failed|f|{NEW}"));

        let connection = database.client().await;
        let delivery = Consumer::new(&*connection, "q", 1).await.next().await;
        assert_eq!((body(&delivery.message), delivery.redelivered), ("old", false));
        let (mut headers, properties) = (delivery.message.headers, delivery.message.properties);
        assert_eq!(headers.remove("retries"), Some(Value::Int(0)));
        assert!(headers.remove("odd").is_some());
        let left = headers.iter().filter(|(_, value)| !value.is_null());
        let mut left =
            Vec::from_iter(left.map(|(name, value)| format!("{name}={}", value.as_str().unwrap())));
        left.sort();
        assert_eq!(
            left.join(" "),
            format!("celeriac_retry_of=old id={NEW} parent_id=old root_id=root task=add")
        );
        assert_eq!(
            (properties.correlation_id.as_deref(), properties.reply_to.as_deref()),
            (Some(NEW), Some("caller"))
        );
        assert_eq!((properties.priority, properties.expiration), (Some(4), None));
    }
}

#[tokio::test]
async fn a_query_retries_each_kept_task_once_and_only_if_it_commits() {
    let database = store().await;
    database.sql(
        r#"SELECT fail('a'), fail('b'), send('b', '{"routing_key": "celeriac.failed"}'), fail('deleted'),
        hold('unacknowledged'), fail('unacknowledged'), store('not-kept', 'FAILURE'), store('fine', 'SUCCESS')"#,
    );
    assert_eq!(
        database.sql("SELECT celeriac.discard_failed('deleted'), celeriac.discard_failed('fine')"),
        "t|f"
    );
    let retry = "SELECT count(celeriac.retry(id)) FROM celeriac.task WHERE status = 'failed'";
    let queues = || all(&database, "SELECT queue FROM celeriac.message");
    assert_eq!(database.sql(&format!("BEGIN; {retry}; ROLLBACK")), "2");
    assert_eq!(queues(), "celeriac.failed q");

    let (first, second) = (database.session(&format!("BEGIN; {retry}")).await, database.session("").await);
    let racing =
        tokio::spawn(async move { second.client.query_one(retry, &[]).await.unwrap().get::<_, i64>(0) });
    let waits = "SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND wait_event_type = 'Lock'";
    database.until(waits, "1").await;
    first.client.batch_execute("COMMIT").await.unwrap();
    assert_eq!(soon(racing).await.unwrap(), 0);
    assert_eq!(queues(), "q q q");
    assert_eq!(all(&database, "SELECT id FROM celeriac.task WHERE can_retry"), "");
    assert_eq!(
        all(&database, "SELECT id FROM celeriac.task WHERE status = 'failed'"),
        "a b deleted not-kept unacknowledged"
    );
}

#[tokio::test]
async fn a_client_lists_the_rows_without_a_copy_and_learns_who_was_first() {
    let database = store().await;
    database.sql(r#"SELECT fail('b'), fail('a'), fail('copied'), send('copied', '{"routing_key": "celeriac.failed"}')"#);
    let connection = database.client().await;
    let records = connection.rows().unwrap().records();
    let ids = records.failed_ids(None, 10).await.unwrap();
    assert_eq!(ids, ["b", "a"]);
    assert_eq!(records.failed_ids(None, 1).await.unwrap(), ["a"]);
    assert_eq!(records.failed_ids(Some(&["b".into(), "c".into()]), 10).await.unwrap(), ["b"]);
    assert_eq!(records.count_failed(10).await.unwrap(), 2);
    let first = records.failed(&ids, true).await.unwrap().remove(0);
    assert_eq!(
        [body(&first.message), &first.queue, &first.error, &first.traceback],
        ["b", "q", "KeyError(1)", "lines"]
    );

    records.discard_failed("b").await.unwrap();
    for (id, retried) in
        [("a", Retried::Now), ("a", Retried::Never), ("b", Retried::Never), ("c", Retried::NotKept)]
    {
        assert_eq!(records.retry(id, NEW).await.unwrap(), retried, "{id}");
    }
    assert_eq!(records.find("a").await.unwrap().unwrap().retried_as.as_deref(), Some(NEW));
    assert_eq!(records.find(NEW).await.unwrap().unwrap().status, "waiting");
    assert!(records.find("c\0").await.unwrap().is_none());
}
