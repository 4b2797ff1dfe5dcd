//! Python and Rust read each other's results, with real Django and real Celery.

use celeriac_protocol::result::{Exception, Extended};
use celeriac_protocol::{Map, TaskMeta, Value};
use celeriac_results::{Error, ResultStore, Saved};
use celeriac_testkit::{Python, postgres};

use super::{Layout, open};

const SCRIPT: &str = include_str!("../scripts/postgres_results.py");

/// `VALUES` of the script.
fn values() -> Value {
    let text = str::to_owned;
    let nested: Map =
        [("a", Value::List(vec![1.into(), Value::Null])), ("7", true.into())].into_iter().collect();
    Value::List(vec![
        Value::List(vec![0.into(), 255.into(), 65_535.into(), (-1).into(), i64::MIN.into(), u64::MAX.into()]),
        Value::BigInt(format!("-1{}", "0".repeat(700))),
        0.1.into(),
        "é \u{1F409} \0".into(),
        "long ".repeat(20_000).into(),
        Value::Bytes(vec![0, 255]),
        nested.into(),
        Value::DateTime(text("2026-11-21T02:40:30.778324+00:00")),
        Value::DateTime(text("2026-11-21T02:40:30+00:00")),
        Value::DateTime(text("2026-11-21T02:40:30-03:30")),
        Value::DateTime(text("2026-11-21T02:40:30")),
        Value::Date(text("2026-11-21")),
        Value::Time(text("02:40:30.000001")),
        Value::Decimal(text("1.10")),
        Value::Uuid(text("b8c2bd63-1600-458c-96ba-5c928216453f")),
    ])
}

fn group(id: &str, member: &str) -> Value {
    Saved::group(id, [Saved::result(member), Saved::group("inner", [Saved::result(member)])])
}

async fn write(store: &dyn ResultStore) {
    let extended = Extended {
        name: Some("tasks.add".to_owned()),
        args: Value::List(vec![2.into(), "x".into()]),
        kwargs: Map::new().into(),
        worker: Some("rust@host".to_owned()),
        ..Extended::default()
    };
    for meta in [
        TaskMeta::started("rust", 7, "rust@host"),
        TaskMeta { extended: Some(extended), ..TaskMeta::success("rust", values()) },
        TaskMeta::failure(
            "rust-failure",
            Exception::new("KeyError", "builtins", "no"),
            Some("Trace".to_owned()),
        ),
    ] {
        store.store(&meta, None).await.unwrap();
    }
    store.save_group("rust-group", &group("rust-group", "rust")).await.unwrap();
}

async fn read(store: &dyn ResultStore) {
    let meta = store.wait("python").await.unwrap();
    let (seen, expected) = (meta.result.as_list().unwrap(), values());
    assert_eq!(seen.len(), expected.as_list().unwrap().len());
    for pair in seen.iter().zip(expected.as_list().unwrap()) {
        match pair {
            // kombu's JSON has no hyphens.
            (Value::Uuid(seen), Value::Uuid(expected)) => {
                assert_eq!(seen.replace('-', ""), expected.replace('-', ""))
            }
            (seen, expected) => assert_eq!(seen, expected),
        }
    }
    assert!(meta.date_done.is_some());
    assert_eq!(meta.extended.unwrap().name.as_deref(), Some("tasks.add"));
    let failure = store.wait("python-failure").await.unwrap();
    assert_eq!(failure.exception(), Some(Exception::new("KeyError", "builtins", "no")));
    assert_eq!(store.restore_group("python-group").await.unwrap(), Some(group("python-group", "python")));
    assert_eq!(store.restore_group("unknown").await.unwrap(), None);
}

#[tokio::test]
async fn django_and_its_admin_share_results() {
    let url = Layout::Django.url(&postgres().url(&postgres().fresh_django_database()));
    write(&*open(&url)).await;
    Python::find().run(SCRIPT, &["read", "admin", "write"], &[("BACKEND", &url)]);
    read(&*open(&url)).await;
}

#[tokio::test]
async fn celery_uses_the_tables_that_rust_has_created() {
    let url = Layout::Celery.url(&postgres().url(&postgres().fresh_database()));
    write(&*open(&url)).await;
    Python::find().run(SCRIPT, &["read", "write"], &[("BACKEND", &url)]);
    read(&*open(&url)).await;
}

#[tokio::test]
async fn rust_uses_the_tables_that_celery_has_created() {
    let database = postgres().fresh_database();
    postgres().sql(&database, "CREATE SCHEMA jobs");
    let url = Layout::Celery.url(&postgres().url(&database));
    Python::find().run(SCRIPT, &["rename", "write"], &[("BACKEND", &url)]);
    let store = open(&format!("{url}?task_schema=jobs&task_table=Tasks&group_table=groups"));
    read(&*store).await;
    write(&*store).await;
    Python::find().run(SCRIPT, &["rename", "read"], &[("BACKEND", &url)]);
}

#[tokio::test]
async fn a_pickle_of_another_class_fails_only_its_own_caller() {
    let database = postgres().fresh_database();
    let store = open(&Layout::Celery.url(&postgres().url(&database)));
    for id in ["order", "number"] {
        store.store(&TaskMeta::success(id, 1), None).await.unwrap();
    }
    let pickle = r"E'\\200\\004cshop\\012Order\\012)R.'::bytea";
    postgres()
        .sql(&database, &format!("UPDATE celery_taskmeta SET result = {pickle} WHERE task_id = 'order'"));
    let (order, number) = tokio::join!(store.wait("order"), store.wait("number"));
    assert!(
        matches!(&order, Err(Error::Invalid { reason, .. }) if reason.contains("shop.Order")),
        "{order:?}"
    );
    assert_eq!(number.unwrap().result, 1.into());
}

#[tokio::test]
async fn the_columns_of_celery_5_7_get_its_format() {
    let database = postgres().fresh_database();
    let url = Layout::Celery.url(&postgres().url(&database));
    open(&url).store(&TaskMeta::success("pickled", 1), None).await.unwrap();
    postgres().sql(&database, "ALTER TABLE celery_taskmeta ADD children bytea, ADD stamps bytea");
    let other = [("stamped_headers", Value::List(vec!["s".into()])), ("s", "v".into())].into_iter().collect();
    let meta = TaskMeta { children: vec![Saved::result("child")], other, ..TaskMeta::success("json", 2) };
    let store = open(&url);
    store.store(&meta, None).await.unwrap();
    assert_eq!(
        postgres().sql(&database, "SELECT result = '2' FROM celery_taskmeta WHERE task_id = 'json'"),
        "t"
    );
    assert_eq!(TaskMeta { date_done: None, ..store.fetch("json").await.unwrap() }, meta);
    assert_eq!(store.fetch("pickled").await.unwrap().result, 1.into());
}
