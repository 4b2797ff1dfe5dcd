//! The rows that a worker writes are those of a Python worker.

use std::time::Instant;

use celeriac_protocol::result::Extended;
use celeriac_protocol::{State, TaskHeaders, TaskMeta, Value};
use celeriac_results::conformance::DEADLINE;
use celeriac_results::{ReplyTo, Report};
use celeriac_testkit::{free_port, postgres};
use tokio::time::timeout;

use super::{Layout, open};

#[tokio::test]
async fn the_admin_shows_what_the_caller_has_allowed() {
    let database = postgres().fresh_django_database();
    let store = open(&Layout::Django.url(&postgres().url(&database)));
    let mut headers = TaskHeaders::new("log_in", "id");
    headers.argsrepr = Some("('***',)".to_owned());
    headers.other.insert("periodic_task_name", "nightly");
    let extended = Some(Extended { args: Value::List(vec!["secret".into()]), ..Extended::default() });
    let other = [("status", "a stamp".into())].into_iter().collect();
    let meta = TaskMeta { extended, other, ..TaskMeta::success("id", "é🐉") };
    store.report(&meta, Report::new(&headers, &ReplyTo::default())).await.unwrap();
    let row = "SELECT task_args, periodic_task_name, result, meta FROM django_celery_results_taskresult";
    assert_eq!(postgres().sql(&database, row), r#""('***',)"|nightly|"\u00e9\ud83d\udc09"|{"children":[]}"#);
}

#[tokio::test]
async fn progress_does_not_wait_for_a_server_that_is_away() {
    let store = open(&format!("db+postgresql://user@127.0.0.1:{}/none", free_port()));
    let (headers, reply_to) = (&TaskHeaders::new("report", "id"), &ReplyTo::default());
    let report = Report::new(headers, reply_to);
    let reported = timeout(DEADLINE, store.report(&TaskMeta::pending("id"), report)).await.unwrap();
    assert!(reported.unwrap_err().is_recoverable());
}

mod long {
    use super::*;

    #[tokio::test]
    async fn an_id_can_be_used_again_and_takes_one_primary_key() {
        for (layout, table) in
            [(Layout::Django, "django_celery_results_taskresult"), (Layout::Celery, "celery_taskmeta")]
        {
            let database = layout.fresh_database();
            let store = open(&layout.url(&postgres().url(&database)));
            let (headers, reply_to) = (TaskHeaders::new("report", "id"), ReplyTo::default());
            let started = TaskMeta::started("id", 1, "w@host");
            let (success, before) = (|value: i64| TaskMeta::success("id", value), Instant::now());
            let age = format!("UPDATE {table} SET date_done = date_done - interval '1 hour'");
            for (meta, first_run, is_old, expected) in [
                (&success(1), Some(before), false, State::Success),
                // Another delivery has succeeded during this run.
                (&started, Some(before), false, State::Success),
                (&started, None, true, State::Success),
                (&started, Some(before), true, State::Started),
                (&success(2), Some(before), false, State::Success),
                (&success(3), None, false, State::Success),
            ] {
                if is_old {
                    postgres().sql(&database, &age);
                }
                let mut report = Report::new(&headers, &reply_to);
                report.first_run = first_run;
                store.report(meta, report).await.unwrap();
                assert_eq!(store.fetch("id").await.unwrap().state, expected);
            }
            assert_eq!(store.fetch("id").await.unwrap().result, 3.into());
            store.store(&TaskMeta::success("next", 1), None).await.unwrap();
            assert_eq!(postgres().sql(&database, &format!("SELECT max(id) FROM {table}")), "2");
        }
    }
}
