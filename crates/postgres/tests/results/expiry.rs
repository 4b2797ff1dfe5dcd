//! What the sweep deletes, and what it leaves.

use celeriac_testkit::Postgres;

use super::{all, prepare, store};
use crate::support::*;

const SWEEP: &str = "SELECT celeriac.delete_expired_results()";

#[tokio::test]
async fn what_has_expired_goes_unless_a_task_still_needs_it() {
    let database = store().await;
    database.sql(
        r#"SELECT store('old', 'SUCCESS', -1), store('new', 'SUCCESS'), store('endless', 'SUCCESS', NULL);
        SELECT store('orphan', 'PROGRESS', -1), store('orphan.checkpoint', 'CHECKPOINT', -1);
        SELECT send('waits', later()), store('waits', 'PROGRESS', -1), store('waits.checkpoint', 'CHECKPOINT', -1);
        SELECT limit_task('limited'), store('limited.checkpoint', 'CHECKPOINT', -1);
        SELECT fail('failed'), store('failed.checkpoint', 'CHECKPOINT', -1);

        SELECT put(jsonb_build_object('write', 'group', 'id', id, 'expires', -1)) FROM unnest('{old, open, done}'::text[]) AS id;
        SELECT put('{"write": "group", "id": "new", "expires": 60}');
        SELECT part(id, id) FROM unnest('{open, done, forsaken, countdown}'::text[]) AS id;
        SELECT put('{"write": "chord_done", "id": "done"}'), put(address('part') || later(), '{"headers": {"group": "countdown"}}');
        UPDATE celeriac.chord SET expires_at = now() - interval '1 s' WHERE id <> 'open';

        INSERT INTO celeriac.receipt VALUES (1, now() - interval '2 days', false), (2, now() - interval '1 s', false);
        INSERT INTO celeriac.receipt SELECT id, now() - interval '2 days', true FROM celeriac.message WHERE task_id = 'waits';
        SELECT start('long', 'alive', false, 200000), start('late', 'dead', false, 100);
        SELECT start('lost', 'dead', true, 100), start('lost-long-ago', 'dead', true, 200000)"#,
    );
    database.sql(SWEEP);
    for (column, left) in [
        (
            "id FROM celeriac.result",
            "endless failed failed.checkpoint limited.checkpoint new waits waits.checkpoint",
        ),
        ("id FROM celeriac.saved_group", "new open"),
        ("id FROM celeriac.chord", "countdown open"),
        ("id FROM celeriac.chord_part", "countdown open"),
        ("least(id, 3)::text FROM celeriac.receipt", "2 3"),
        ("task_id FROM celeriac.run", "long lost"),
    ] {
        assert_eq!(all(&database, &format!("SELECT {column}")), left, "{column}");
    }

    database.sql(
        "DELETE FROM celeriac.message; DELETE FROM celeriac.limit_entry;
        UPDATE celeriac.result SET expires_at = expires_at - interval '2 hours'",
    );
    database.sql(SWEEP);
    assert_eq!(all(&database, "SELECT id FROM celeriac.result"), "endless");
}

#[tokio::test]
async fn a_sweep_deletes_about_20_mb_of_each_kind_and_at_least_one_row() {
    let database = store().await;
    database.sql(
        "ALTER TABLE celeriac.result ALTER meta SET STORAGE EXTERNAL;
        ALTER TABLE celeriac.saved_group ALTER meta SET STORAGE EXTERNAL;
        ALTER TABLE celeriac.chord_part ALTER meta SET STORAGE EXTERNAL;
        INSERT INTO celeriac.result (id, stored_at, expires_at, details, meta)
        VALUES ('large', now(), '-infinity', '', repeat('x', 21000000)::bytea), ('small', now(), 'epoch', '', '');
        INSERT INTO celeriac.saved_group SELECT n, 'epoch', repeat('x', 7000000)::bytea FROM generate_series(1, 4) AS n;
        INSERT INTO celeriac.chord (id, expires_at) VALUES ('large', 'epoch');
        INSERT INTO celeriac.chord_part SELECT 'large', id, 0, meta FROM celeriac.saved_group",
    );
    let counts = ["result", "saved_group", "chord_part", "chord WHERE is_done"]
        .map(|rows| format!("(SELECT count(*) FROM celeriac.{rows})"));
    for (is_behind, left) in [("t", "1|1|1|1"), ("f", "0|0|0|0")] {
        assert_eq!(database.sql(SWEEP), is_behind);
        assert_eq!(database.sql(&format!("SELECT {}", counts.join(", "))), left);
    }
}

#[tokio::test]
async fn a_sweep_reads_none_of_10_000_open_chords() {
    // On the shared server, the transactions of other tests would keep the old versions of the rows.
    let server = Postgres::start();
    let database = prepare(Database::on(&server)).await;
    database.sql(
        "INSERT INTO celeriac.chord (id, expires_at) SELECT n, celeriac.open_until('{}') FROM generate_series(1, 10000) AS n;
        INSERT INTO celeriac.chord_part SELECT id, id, 0, '' FROM celeriac.chord;
        INSERT INTO celeriac.saved_group SELECT id, now() - interval '1 s', '' FROM celeriac.chord",
    );
    // The first sweep postpones their groups. The settings are those of `next_transaction`.
    let settings = "SET enable_seqscan = off; SET enable_bitmapscan = off; SET jit = off";
    database.sql(&format!("{settings}; {SWEEP}"));
    let pages = database.sql(&format!("{settings}; SELECT pages('{SWEEP}')"));
    assert!(pages.parse::<u32>().unwrap() < 80, "it reads {pages} pages");
    assert_eq!(database.sql("SELECT count(*) FROM celeriac.saved_group"), "10000");
}

#[tokio::test]
async fn the_index_of_tasks_is_created_once_no_transaction_is_in_its_way() {
    let database = store().await;
    database.sql("DROP INDEX celeriac.message_task");
    let sender = database.session("BEGIN; SELECT send('a')").await;
    let has_index = || {
        database.sql("DELETE FROM celeriac.sweep");
        database.sql("CALL celeriac.sweep_if_due()");
        database.sql("SELECT to_regclass('celeriac.message_task') IS NOT NULL") == "t"
    };
    assert!(!has_index());
    sender.client.batch_execute("COMMIT").await.unwrap();
    assert_eq!(database.sql("SELECT celeriac.status_of('a')"), "waiting");
    soon(async {
        while !has_index() {
            tokio::task::yield_now().await;
        }
    })
    .await;
}
