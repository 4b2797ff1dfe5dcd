//! The view `task`.

use super::{all, bytes, store, store_in};

/// Each id begins with its status.
const TASKS: &str = r#"
    SELECT send('waiting'), send('waiting-twice'), send('waiting-twice'), hold('waiting-prefetched'), limit_task('waiting-limited');
    SELECT hold('waiting-on-its-way-to-limits'), limit_task('waiting-on-its-way-to-limits');
    SELECT put('{"write": "expect", "id": "waiting-announced"}', '{"task": "add"}');
    SELECT put('{"write": "expect", "id": "waiting-sent"}', '{"task": "add"}'), send('waiting-sent');
    SELECT start('waiting-redelivered', 'dead', false), send('waiting-redelivered');
    SELECT start('waiting-rerun', 'dead', true), send('waiting-rerun');
    SELECT store('waiting-after-its-chain-failed', 'FAILURE'), hold('waiting-after-its-chain-failed');
    SELECT send('scheduled', later());
    SELECT hold('scheduled-retry'), start('scheduled-retry', 'alive', false), store('scheduled-retry', 'RETRY'), send('scheduled-retry', later());
    SELECT hold('running-late'), start('running-late', 'alive', false), start('running-early', 'alive', true);
    SELECT start('running-again', 'dead', true), start('running-again', 'alive', true), store('running-again', 'PROGRESS');
    SELECT hold('running-on-celery'), store('running-on-celery', 'STARTED'), store('running-on-celery.checkpoint', 'CHECKPOINT');
    SELECT start('lost', 'dead', true);
    SELECT hold('succeeded-but-held'), start('succeeded-but-held', 'alive', false), store('succeeded-but-held', 'SUCCESS');
    SELECT store('succeeded', 'SUCCESS'), store('expired', 'SUCCESS', -1);
    SELECT fail('failed'), fail('failed-and-copied'), send('failed-and-copied', '{"routing_key": "celeriac.failed"}');
    SELECT store('revoked', 'REVOKED'), send('revoked-by-id', later()), send('revoked-by-stamp', '{"stamps": [["batch", 1]]}');
    SELECT put('{"write": "expect", "id": "revoked-announced"}', '{"task": "add"}');
    INSERT INTO celeriac.revocation
    SELECT unnest('{revoked-by-id, revoked-announced}' || celeriac.stamp_keys('[["batch", 1]]')), now() + interval '1 day';
"#;

#[tokio::test]
async fn each_task_has_one_row_with_its_status_also_for_a_role_that_may_only_read_the_view() {
    let database = store().await;
    database.sql(TASKS);
    let wrong = "SELECT id || ':' || status FROM celeriac.task
        WHERE status <> split_part(id, '-', 1) OR name IS DISTINCT FROM 'add' OR celeriac.status_of(id) <> status";
    assert_eq!(all(&database, wrong), "");
    assert_eq!(database.sql("SELECT count(*), count(DISTINCT id) FROM celeriac.task"), "25|25");
    assert_eq!(database.sql("SELECT celeriac.status_of('expired'), celeriac.status_of('unknown')"), "|");
    let failed = "SELECT queue, state, worker, result, error, traceback, can_retry FROM celeriac.task WHERE id = 'failed'";
    assert_eq!(database.sql(failed), "q|FAILURE|w@h||KeyError(1)|lines|t");
    assert_eq!(
        database.sql("SELECT queue, state FROM celeriac.task WHERE id = 'waiting-limited'"),
        "q|PENDING"
    );

    let (role, everything) = (&database.name, "SELECT * FROM celeriac.task ORDER BY id");
    database.sql(&format!(
        "CREATE ROLE {role}; GRANT USAGE ON SCHEMA celeriac TO {role}; GRANT SELECT ON celeriac.task TO {role}"
    ));
    assert_eq!(database.sql(&format!("SET ROLE {role}; {everything}")), database.sql(everything));
    let reader = database.session(&format!("SET ROLE {role}")).await;
    let refusal = reader.client.batch_execute("SELECT celeriac.retry('failed')").await.unwrap_err();
    assert_eq!(refusal.code().unwrap().code(), "42501");
}

#[tokio::test]
async fn an_odd_value_hides_no_task_in_any_encoding() {
    // Each value, and what the view shows in UTF8, LATIN1 and SQL_ASCII.
    let values: [(&[u8], [&str; 3]); 7] = [
        (br#""a\u0000 \\u0000""#, [r#""a\u001a \\u0000""#; 3]),
        (br#"[NaN, "\" NaN", -Infinity, ""]"#, [r#"["NaN", "\" NaN", "-Infinity", ""]"#; 3]),
        (br#""\ud800 \uDC00""#, [r#""\\ud800 \\uDC00""#; 3]),
        (
            br#"["\ud83d\ude00\n", NaN]"#,
            [r#"["😀\n", "NaN"]"#, r#"["\\ud83d\\ude00\n", "NaN"]"#, r#"["\\ud83d\\ude00\n", "NaN"]"#],
        ),
        (br#""\u00e9""#, [r#""é""#, r#""é""#, r#""\\u00e9""#]),
        ("\"€\"".as_bytes(), [r#""€""#, r#""\\342\\202\\254""#, r#""€""#]),
        (b"\"\xff\"", [r#""\\377""#; 3]),
    ];
    for (index, encoding) in ["UTF8", "LATIN1", "SQL_ASCII"].into_iter().enumerate() {
        let database = store_in(encoding).await;
        let (mut script, mut expected) = ("SET client_encoding = UTF8;".to_owned(), Vec::new());
        for (id, (value, shown)) in values.iter().enumerate() {
            let around = |start: &str| bytes([start.as_bytes(), value, b"}"].concat());
            let (details, meta) = (around(r#"{"task": "add", "args": "#), around(r#"{"result": "#));
            script += &format!("SELECT store('{id}', 'SUCCESS', 60, {details}, {meta});");
            expected.push(format!("add|{0}|{0}", shown[index]));
        }
        // Pickle, msgpack, zlib, nothing, and JSON that is cut off or too deep.
        let deep = format!(r#"{{"result": {}"#, "[".repeat(40_000));
        for (id, other) in
            [&b"\x80\x05K\x03."[..], b"\x81\xa1a\x00", b"x\x9c\x03\0", b"", b"{\"a", deep.as_bytes()]
                .into_iter()
                .enumerate()
        {
            let other = bytes(other);
            database.sql(&format!(
                "SELECT store('other{id}', 'SUCCESS', meta => other), put(address('sent{id}'), other) FROM (SELECT {other}) AS one (other)"
            ));
            expected.push("add||".to_owned());
        }
        expected.extend(["||"; 6].map(str::to_owned));
        database.sql(&script);
        let shown = "SET client_encoding = UTF8; SELECT name, args, result FROM celeriac.task ORDER BY id";
        assert_eq!(database.sql(shown), expected.join("\n"), "{encoding}");
    }
}

mod long {
    use super::*;

    #[tokio::test]
    async fn a_lookup_reads_few_of_200_000_rows_and_a_question_parses_only_those_of_its_time() {
        let database = store().await;
        database.sql(
            r#"INSERT INTO celeriac.result (id, stored_at, state, details, meta)
            SELECT n, now() - n * interval '1 s', 'SUCCESS', utf8(format('{"kwargs": {"customer": %s}}', (n + 100) % 1000)), '{"result": 3}'
            FROM generate_series(1, 200000) AS n;
            SELECT count(send('sent' || n)) FROM generate_series(1, 20000) AS n"#,
        );
        for statistics in ["", "ANALYZE;"] {
            for lookup in ["task WHERE id = ''4242''", "task WHERE id = ''sent42''", "find_task(''4242'')"] {
                let pages =
                    database.sql(&format!("{statistics} SELECT pages('SELECT * FROM celeriac.{lookup}')"));
                assert!(pages.parse::<u32>().unwrap() < 100, "{lookup} reads {pages} pages");
            }
        }
        let question = "SELECT count(*) FROM celeriac.task
            WHERE kwargs ->> 'customer' = '42' AND ended_at BETWEEN now() - interval '3 days' AND now() - interval '190000 s'";
        let parsed = "SELECT pg_stat_get_xact_function_calls('celeriac.json_of'::regproc) < 25000";
        assert_eq!(database.sql(&format!("SET track_functions = pl; {question}; {parsed}")), "10\nt");
        let is_quadratic = r#"'$.**."Rows Removed by Join Filter" ? (@ > 1000000)'"#;
        assert_eq!(database.sql(&format!("SELECT measured($${question}$$) @? {is_quadratic}")), "f");
    }
}
