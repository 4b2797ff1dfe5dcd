//! Results in celeriac's own schema of PostgreSQL: the conformance suite, directly and behind PgBouncer.

mod chords;
mod python;
mod rows;
mod waiting;

use std::sync::{Arc, OnceLock};

use async_trait::async_trait;
use celeriac_results::conformance::{Fixture, Stores};
use celeriac_results::{ResultStore, Settings};
use celeriac_testkit::{PgBouncer, postgres};

fn open(url: &str, settings: Settings) -> Arc<dyn ResultStore> {
    celeriac_results::open(url, settings, None).unwrap()
}

/// A database of its own.
#[derive(Default)]
struct Site {
    bouncer: Option<PgBouncer>,
    database: OnceLock<String>,
}

impl Site {
    fn pooled() -> Self {
        Site { bouncer: Some(PgBouncer::start(postgres())), ..Site::default() }
    }

    fn database(&self) -> &str {
        self.database.get_or_init(|| postgres().fresh_database())
    }

    /// A busy machine may miss the default time limit.
    fn url(&self) -> String {
        let database = self.database();
        let url =
            self.bouncer.as_ref().map_or_else(|| postgres().url(database), |bouncer| bouncer.url(database));
        format!("{url}?connect_timeout=120")
    }

    fn store(&self) -> Arc<dyn ResultStore> {
        open(&self.url(), Settings::default())
    }

    fn sql(&self, statements: &str) -> String {
        postgres().sql(self.database(), statements)
    }
}

#[async_trait]
impl Fixture for Site {
    async fn open(&self, settings: Settings) -> Stores {
        Stores { caller: open(&self.url(), settings.clone()), worker: open(&self.url(), settings) }
    }
}

celeriac_results::suite!(Site::default(), states_follow_each_other, the_last_part_of_a_chord_gets_all);

mod long {
    mod direct {
        celeriac_results::suite!(crate::postgresql::Site::default());
    }

    mod pooled {
        celeriac_results::suite!(crate::postgresql::Site::pooled());
    }
}
