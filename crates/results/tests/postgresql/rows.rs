//! The URL, and what the rows of a store tell.

use celeriac_protocol::codec::{Compression, Serializer, body_of};
use celeriac_protocol::result::Exception;
use celeriac_protocol::{TaskHeaders, TaskMeta};
use celeriac_results::{Error, ReplyTo, Report, Settings, TaskStatus};
use futures_util::future::try_join_all;

use super::{Site, open};

#[test]
fn the_url_of_the_broker_names_the_store() {
    let database = |url| open(url, Settings::default()).database().map(str::to_owned);
    let plain = database("postgresql://a@127.0.0.1/shop");
    assert!(plain.is_some());
    assert_eq!(
        database("postgres://b@127.0.0.1/shop?visibility_timeout=5&priority_order=highest_first"),
        plain
    );
    assert_ne!(database("postgresql://a@127.0.0.1/shop?schema=jobs"), plain);
    assert_eq!(database("db+postgres://a@127.0.0.1/shop"), None);
    let refused =
        celeriac_results::open("postgresql://a:secret@127.0.0.1/shop?shema=x", Settings::default(), None);
    let error = refused.err().unwrap().to_string();
    assert!(error.contains("shema") && !error.contains("secret"), "{error}");
}

#[tokio::test]
async fn the_view_shows_what_a_worker_reports() {
    let site = Site::default();
    let store = open(&format!("{}&schema=jobs", site.url()), Settings::default());
    let (mut headers, reply_to) = (TaskHeaders::new("charge", "id"), ReplyTo::default());
    (headers.argsrepr, headers.kwargsrepr) = (Some("(42,)".to_owned()), Some("{'card': '***'}".to_owned()));
    let body = body_of(Serializer::Json, r#"[[42], {"card": "4242"}, {}]"#);
    let mut report = Report::new(&headers, &reply_to);
    (report.worker, report.queue, report.body) = (Some("w@host"), Some("bills"), Some(&body));
    let row = || site.sql("SELECT name, queue, status, args, kwargs, worker, error FROM jobs.task");

    assert_eq!(store.status("id").await, Ok(TaskStatus::Unknown));
    store.report(&TaskMeta::started("id", 1, "w@host"), report).await.unwrap();
    assert_eq!(store.status("id").await, Ok(TaskStatus::Running));
    // A state without a report keeps the details.
    store
        .store(&TaskMeta::failure("id", Exception::new("KeyError", "builtins", "no"), None), None)
        .await
        .unwrap();
    assert_eq!(row(), "charge|bills|failed|[42]||w@host|KeyError('no')");
    report.is_delayed = true;
    store.report(&TaskMeta::started("id", 1, "w@host"), report).await.unwrap();
    assert_eq!(store.status("id").await, Ok(TaskStatus::Failed));
    store.report(&TaskMeta::success("id", 1), report).await.unwrap();
    assert_eq!(row(), "charge|bills|succeeded|[42]||w@host|");
}

#[tokio::test]
async fn concurrent_writes_share_a_commit_and_a_bad_one_fails_alone() {
    let site = Site::default();
    let store = open(&site.url(), Settings { compression: Some(Compression::Zlib), ..Settings::default() });
    let ids = (0..100).map(|number| number.to_string()).chain(["a\0b".to_owned(), "x".repeat(5000)]);
    let metas: Vec<_> = ids.map(|id| TaskMeta::success(id, "\0")).collect();
    try_join_all(metas.iter().map(|meta| store.store(meta, None))).await.unwrap();
    assert_eq!(
        site.sql("SELECT count(*), count(DISTINCT xmin::text), max(get_byte(meta, 0)) FROM celeriac.result"),
        "102|1|0"
    );
    assert_eq!(try_join_all(metas.iter().map(|meta| store.wait(&meta.id))).await.unwrap(), metas);

    let (bad, good) = tokio::join!(store.set_chord_size("bad", usize::MAX), store.set_chord_size("good", 1));
    assert!(matches!(&bad, Err(Error::Encode { id, .. }) if id == "bad"), "{bad:?}");
    assert_eq!((good, &*site.sql("SELECT id FROM celeriac.chord")), (Ok(()), "good"));
}
