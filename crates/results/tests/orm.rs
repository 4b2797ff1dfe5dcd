//! Results in the tables of Django and SQLAlchemy: the conformance suite for both layouts, directly and behind PgBouncer.

mod chords;
mod connections;
mod python;
mod reports;

use std::sync::{Arc, OnceLock};

use async_trait::async_trait;
use celeriac_protocol::result::Extended;
use celeriac_protocol::{Map, TaskMeta};
use celeriac_results::conformance::{self, Fixture, Stores};
use celeriac_results::{ResultStore, Settings};
use celeriac_testkit::{PgBouncer, postgres};

fn open(url: &str) -> Arc<dyn ResultStore> {
    open_with(url, Settings::default())
}

/// A busy machine may miss the default time limits. Those of the URL override these.
fn open_with(url: &str, settings: Settings) -> Arc<dyn ResultStore> {
    let (address, parameters) = url.split_once('?').unwrap_or((url, ""));
    let url = format!("{address}?connect_timeout=120&query_timeout=120&{parameters}");
    celeriac_results::open(&url, settings, None).unwrap()
}

#[derive(Clone, Copy, PartialEq)]
enum Layout {
    Django,
    Celery,
}

impl Layout {
    fn fresh_database(self) -> String {
        match self {
            Layout::Django => postgres().fresh_django_database(),
            Layout::Celery => postgres().fresh_database(),
        }
    }

    /// The store's URL, from that of its database.
    fn url(self, database: &str) -> String {
        match self {
            Layout::Django => format!("django-db+{database}"),
            Layout::Celery => format!("db+{database}"),
        }
    }
}

struct Postgres {
    layout: Layout,
    bouncer: Option<PgBouncer>,
    database: OnceLock<String>,
}

impl Postgres {
    fn new(layout: Layout) -> Self {
        Postgres { layout, bouncer: None, database: OnceLock::new() }
    }
}

#[async_trait]
impl Fixture for Postgres {
    async fn open(&self, settings: Settings) -> Stores {
        let database = self.database.get_or_init(|| self.layout.fresh_database());
        let url =
            self.bouncer.as_ref().map_or_else(|| postgres().url(database), |bouncer| bouncer.url(database));
        let url = format!("{}?cleanup=true", self.layout.url(&url));
        let open = || open_with(&url, settings.clone());
        Stores { caller: open(), worker: open() }
    }

    fn kept(&self, meta: TaskMeta) -> TaskMeta {
        let meta = TaskMeta { group_id: None, parent_id: None, ..meta };
        let shown = |extended| Extended {
            args: r"(2, b'\x01')".into(),
            kwargs: "{}".into(),
            retries: None,
            queue: None,
            ..extended
        };
        match self.layout {
            Layout::Django => TaskMeta { extended: meta.extended.map(shown), ..meta },
            Layout::Celery => TaskMeta { children: Vec::new(), other: Map::new(), ..meta },
        }
    }

    fn uses_serializer(&self) -> bool {
        self.layout == Layout::Django
    }
}

mod django {
    use super::{Layout, Postgres};

    celeriac_results::suite!(Postgres::new(Layout::Django));
    celeriac_results::suite!(Postgres::new(Layout::Django), one_claimant_calls_the_body);
}

mod celery {
    use super::{Layout, Postgres};

    celeriac_results::suite!(Postgres::new(Layout::Celery));
}

#[tokio::test]
async fn expired_rows_are_deleted_only_if_the_url_asks() {
    let database = postgres().fresh_database();
    let url = Layout::Celery.url(&postgres().url(&database));
    let old = TaskMeta::success("old", 1);
    open(&url).store(&old, None).await.unwrap();
    postgres().sql(&database, "UPDATE celery_taskmeta SET date_done = now() - interval '25 hours'");

    open(&url).store(&TaskMeta::success("new", 2), None).await.unwrap();
    assert_eq!(open(&url).fetch("old").await.unwrap().result, old.result);

    open(&format!("{url}?cleanup=true")).store(&TaskMeta::success("newer", 3), None).await.unwrap();
    assert_eq!(postgres().sql(&database, "SELECT task_id FROM celery_taskmeta ORDER BY id"), "new\nnewer");
}

#[tokio::test]
async fn text_that_a_column_cannot_hold_blocks_no_worker() {
    let store = open(&Layout::Django.url(&postgres().url(&postgres().fresh_django_database())));
    for id in ["x".repeat(300), "a\0b".to_owned()] {
        let error = store.store(&TaskMeta::success(&id, 1), None).await.unwrap_err();
        assert!(matches!(error, celeriac_results::Error::Encode { .. }), "{error}");
        assert_eq!(store.fetch(&id).await.unwrap(), TaskMeta::pending(&id));
    }
    let extended = Some(Extended { worker: Some("w".repeat(300)), ..Extended::default() });
    let meta =
        TaskMeta { traceback: Some("a\0b".to_owned()), extended, ..TaskMeta::revoked("id", "expired") };
    store.store(&meta, None).await.unwrap();
    assert_eq!(store.fetch("id").await.unwrap().traceback.as_deref(), Some("a\u{fffd}b"));
}

mod long {
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn both_layouts_work_behind_pgbouncer() {
        for layout in [Layout::Django, Layout::Celery] {
            let fixture = Postgres { bouncer: Some(PgBouncer::start(postgres())), ..Postgres::new(layout) };
            tokio::join!(
                conformance::every_value_survives(&fixture),
                conformance::a_retry_replaces_no_end(&fixture),
                conformance::forgotten_results_are_pending(&fixture),
                conformance::the_last_part_of_a_chord_gets_all(&fixture),
                conformance::a_part_that_comes_again_counts_once(&fixture),
            );
        }
    }
}
